package dev.decree.hook.bytecode;

/** Assembles a few instructions that will be inserted into a method. */
final class Snippet {
    /** No instruction here pushes more than a {@code long}. */
    private static final int MAX_PUSH = 2;

    private final MethodInfo method;
    private final ConstantPool pool;
    private final ByteWriter code = new ByteWriter();
    private int maxStack;
    private int jumpTarget;

    Snippet(MethodInfo method) {
        this.method = method;
        pool = method.owner().pool();
    }

    void loadThis() {
        push(Opcodes.ALOAD_0);
    }

    void loadClassName() {
        push(Opcodes.LDC_W).u2(pool.addString(method.owner().name()));
    }

    void loadClass(String name) {
        push(Opcodes.LDC_W).u2(pool.addClass(name));
    }

    void duplicateLong() {
        push(Opcodes.DUP2);
    }

    void loadMethodName() {
        String name = String.join(
                ".", method.owner().name().replace('/', '.'), method.member().name());
        push(Opcodes.LDC_W).u2(pool.addString(name));
    }

    void loadArgument(int index) {
        push(argumentType(index).opcode(Opcodes.ILOAD)).u1(method.slotOf(index));
    }

    void storeArgument(int index) {
        code.u1(argumentType(index).opcode(Opcodes.ISTORE)).u1(method.slotOf(index));
    }

    void loadField(String name) {
        loadThis();
        code.u1(Opcodes.GETFIELD).u2(pool.addField(method.owner().field(name)));
    }

    void storeField(Member field) {
        code.u1(Opcodes.PUTFIELD).u2(pool.addField(field));
    }

    void invoke(Member target) {
        push(Opcodes.INVOKESTATIC).u2(pool.addMethod(target));
    }

    void cast(Type type) {
        code.u1(Opcodes.CHECKCAST).u2(pool.addClass(type.internalName()));
    }

    void returnValue() {
        code.u1(method.member().returnType().opcode(Opcodes.IRETURN));
    }

    /** Runs {@code branch}, which must return, if the top of the stack is true. A snippet can have one such branch. */
    void ifTrue(Snippet branch) {
        code.u1(Opcodes.IFEQ).u2(3 + branch.code.size()).bytes(branch.code.toArray());
        maxStack += branch.maxStack;
        // The method's first instruction may have a frame already, and one offset cannot have two.
        jumpTarget = code.size();
        code.u1(Opcodes.NOP);
    }

    Type argumentType(int index) {
        return method.member().parameterTypes().get(index);
    }

    boolean isEmpty() {
        return code.size() == 0;
    }

    /** Returns an upper bound for the stack slots that the instructions need. */
    int maxStack() {
        return maxStack;
    }

    /** Returns the offset at which the code continues after {@link #ifTrue}, or 0 without a branch. */
    int jumpTarget() {
        return jumpTarget;
    }

    byte[] toAlignedBytes() {
        while (code.size() % 4 != 0) {
            code.u1(Opcodes.NOP);
        }
        return code.toArray();
    }

    private ByteWriter push(int opcode) {
        maxStack += MAX_PUSH;
        return code.u1(opcode);
    }
}
