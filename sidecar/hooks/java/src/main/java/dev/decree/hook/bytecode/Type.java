package dev.decree.hook.bytecode;

/** The type of a value, given by a descriptor such as {@code J} or {@code Ljava/lang/String;}. */
record Type(String descriptor) {
    boolean isVoid() {
        return descriptor.charAt(0) == 'V';
    }

    boolean isReference() {
        return descriptor.length() > 1;
    }

    /** Returns the number of local variable slots that a value takes. */
    int size() {
        return descriptor.charAt(0) == 'J' || descriptor.charAt(0) == 'D' ? 2 : 1;
    }

    /** Returns this type's variant of {@code iload}, {@code istore} or {@code ireturn}. */
    int opcode(int intOpcode) {
        return switch (descriptor.charAt(0)) {
            case 'J' -> intOpcode + 1;
            case 'F' -> intOpcode + 2;
            case 'D' -> intOpcode + 3;
            case 'L', '[' -> intOpcode + 4;
            case 'V' -> Opcodes.RETURN;
            default -> intOpcode;
        };
    }

    /** Returns the name by which {@code checkcast} refers to a reference type. */
    String internalName() {
        return descriptor.charAt(0) == 'L' ? descriptor.substring(1, descriptor.length() - 1) : descriptor;
    }

    /** Returns the name in source code, without the package and any enclosing class. */
    String simpleName() {
        return switch (descriptor.charAt(0)) {
            case 'Z' -> "boolean";
            case 'B' -> "byte";
            case 'C' -> "char";
            case 'S' -> "short";
            case 'I' -> "int";
            case 'J' -> "long";
            case 'F' -> "float";
            case 'D' -> "double";
            case '[' -> new Type(descriptor.substring(1)).simpleName().concat("[]");
            default -> {
                String name = internalName();
                yield name.substring(Math.max(name.lastIndexOf('/'), name.lastIndexOf('$')) + 1);
            }
        };
    }
}
