package dev.decree.hook.bytecode;

import java.util.function.Consumer;

/**
 * A subclass of a library's abstract class, which the hook's own sources cannot name. Its one method passes the
 * receiver to a {@link Consumer}.
 */
public final class Subclass {
    private static final String NAME = "dev/decree/hook/bytecode/Generated";
    private static final String FIELD = "body";
    private static final String CONSUMER = "java/util/function/Consumer";
    private static final int PUBLIC = 1;

    /** The magic number, the version of Java 8, and an empty constant pool. */
    private static final byte[] HEADER =
            new ByteWriter().s4(ClassFile.MAGIC).u2(0).u2(52).u2(1).toArray();

    private static final class Loader extends ClassLoader {
        Loader(ClassLoader parent) {
            super(parent);
        }

        Class<?> define(byte[] bytes) {
            return defineClass(null, bytes, 0, bytes.length);
        }
    }

    private final Class<?> type;

    /** Takes a class with a constructor without parameters, and the name of its abstract {@code void method()}. */
    public Subclass(Class<?> superclass, String method) {
        type = new Loader(superclass.getClassLoader()).define(write(Member.internalName(superclass), method));
    }

    /** Returns an instance whose method calls {@code body}. */
    public Object newInstance(Consumer<Object> body) throws ReflectiveOperationException {
        Object instance = type.getConstructor().newInstance();
        type.getField(FIELD).set(instance, body);
        return instance;
    }

    private static byte[] write(String superclass, String method) {
        ConstantPool pool = new ConstantPool(HEADER);
        Member field = new Member(NAME, FIELD, "L" + CONSUMER + ";");
        ByteWriter body = new ByteWriter().u2(PUBLIC).u2(pool.addClass(NAME)).u2(pool.addClass(superclass));
        body.u2(0); // interfaces
        body.u2(1); // fields
        body.u2(PUBLIC)
                .u2(pool.addText(FIELD))
                .u2(pool.addText(field.descriptor()))
                .u2(0);

        ByteWriter constructor = new ByteWriter().u1(Opcodes.ALOAD_0);
        constructor.u1(Opcodes.INVOKESPECIAL).u2(pool.addMethod(new Member(superclass, "<init>", "()V")));

        ByteWriter forward = new ByteWriter().u1(Opcodes.ALOAD_0);
        forward.u1(Opcodes.GETFIELD).u2(pool.addField(field));
        forward.u1(Opcodes.ALOAD_0);
        int accept = pool.addInterfaceMethod(new Member(CONSUMER, "accept", "(Ljava/lang/Object;)V"));
        forward.u1(Opcodes.INVOKEINTERFACE).u2(accept).u1(2).u1(0);

        body.u2(2); // methods
        writeMethod(body, pool, "<init>", constructor);
        writeMethod(body, pool, method, forward);
        body.u2(0); // attributes

        ByteWriter output = new ByteWriter();
        pool.writeTo(output);
        return output.bytes(body.toArray()).toArray();
    }

    private static void writeMethod(ByteWriter output, ConstantPool pool, String name, ByteWriter instructions) {
        instructions.u1(Opcodes.RETURN);
        ByteWriter code = new ByteWriter().u2(2).u2(1); // max_stack, max_locals
        code.s4(instructions.size()).bytes(instructions.toArray());
        code.u2(0).u2(0); // exception_table, attributes
        output.u2(PUBLIC).u2(pool.addText(name)).u2(pool.addText("()V"));
        output.u2(1).u2(pool.addText("Code")).s4(code.size()).bytes(code.toArray());
    }
}
