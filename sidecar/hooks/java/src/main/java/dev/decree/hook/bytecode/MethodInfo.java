package dev.decree.hook.bytecode;

import java.lang.reflect.Modifier;
import java.util.List;
import java.util.StringJoiner;

/** A method of a {@link ClassFile}. Its code is parsed when the first edit needs it. */
public final class MethodInfo {
    private final ClassFile owner;
    private final int accessFlags;
    private final int nameIndex;
    private final int descriptorIndex;
    /** The range of the {@code Code} attribute's content in the original class file. It is empty without code. */
    private int codeStart;

    private int codeEnd;
    private Code code;

    MethodInfo(ClassFile owner, ByteReader input) {
        this.owner = owner;
        accessFlags = input.u2();
        nameIndex = input.u2();
        descriptorIndex = input.u2();
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            boolean isCode = owner.pool().textEquals(input.u2(), "Code");
            int length = input.s4();
            if (isCode) {
                codeStart = input.position();
                codeEnd = codeStart + length;
            }
            input.skip(length);
        }
    }

    /** Returns whether the method has this name, such as {@code <init>}. */
    public boolean isNamed(String name) {
        return owner.pool().textEquals(nameIndex, name);
    }

    /** Returns whether the method has no result. */
    public boolean isVoid() {
        return member().returnType().isVoid();
    }

    ClassFile owner() {
        return owner;
    }

    boolean hasCode() {
        return codeEnd > codeStart;
    }

    Member member() {
        return new Member(
                owner.name(), owner.pool().text(nameIndex), owner.pool().text(descriptorIndex));
    }

    /** Returns the simple names of the parameter types, as in {@code (long, TimeUnit)}. */
    String parameterList() {
        StringJoiner list = new StringJoiner(", ", "(", ")");
        for (Type type : member().parameterTypes()) {
            list.add(type.simpleName());
        }
        return list.toString();
    }

    /** Returns the local variable that holds an argument. */
    int slotOf(int argument) {
        List<Type> types = member().parameterTypes();
        int slot = Modifier.isStatic(accessFlags) ? 0 : 1;
        for (int i = 0; i < argument; i++) {
            slot += types.get(i).size();
        }
        return slot;
    }

    Code code() {
        if (code == null) {
            code = new Code(owner.readerAt(codeStart), owner.pool());
        }
        return code;
    }

    boolean isEdited() {
        return code != null;
    }

    int codeStart() {
        return codeStart;
    }

    int codeEnd() {
        return codeEnd;
    }
}
