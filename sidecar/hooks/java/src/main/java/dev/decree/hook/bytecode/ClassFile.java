package dev.decree.hook.bytecode;

import java.util.ArrayList;
import java.util.List;

/** A class file that is being edited. Whatever no {@link Edit} touches is copied byte for byte. */
public final class ClassFile {
    static final int MAGIC = 0xcafebabe;

    private final byte[] bytes;
    private final ConstantPool pool;
    private final int thisClass;
    private final int fieldsStart;
    private final List<MethodInfo> methods = new ArrayList<>();

    /**
     * Parses a class file, without changing the array.
     *
     * @throws RuntimeException if the file is damaged or has a newer format
     */
    public ClassFile(byte[] bytes) {
        if (ByteReader.s4(bytes, 0) != MAGIC) {
            throw new IllegalArgumentException("not a class file");
        }
        this.bytes = bytes;
        pool = new ConstantPool(bytes);
        ByteReader input = readerAt(pool.end());
        input.skip(2); // access_flags
        thisClass = input.u2();
        input.skip(2); // super_class
        input.skip(2 * input.u2()); // interfaces
        fieldsStart = input.position();
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            input.skip(6); // access_flags, name_index, descriptor_index
            skipAttributes(input);
        }
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            MethodInfo method = new MethodInfo(this, input);
            if (method.hasCode()) {
                methods.add(method);
            }
        }
    }

    /** Returns the internal name, such as {@code java/util/Map$Entry}. */
    public String name() {
        return pool.className(thisClass);
    }

    /** Returns the methods that have code. */
    public List<MethodInfo> methods() {
        return methods;
    }

    /** Returns whether any edit has applied. */
    public boolean isEdited() {
        return pool.isEdited();
    }

    /** Returns the edited class file. */
    public byte[] toBytes() {
        // Writing code can add to the pool, so the pool is written last.
        ByteWriter body = new ByteWriter(bytes.length - pool.end() + 256);
        int copied = pool.end();
        for (MethodInfo method : methods) {
            if (method.isEdited()) {
                byte[] code = method.code().toBytes();
                int lengthField = method.codeStart() - 4;
                body.bytes(bytes, copied, lengthField).s4(code.length).bytes(code);
                copied = method.codeEnd();
            }
        }
        body.bytes(bytes, copied, bytes.length);
        ByteWriter output = new ByteWriter(bytes.length + 1024);
        pool.writeTo(output);
        return output.bytes(body.toArray()).toArray();
    }

    int majorVersion() {
        return ByteReader.u2(bytes, 6);
    }

    ConstantPool pool() {
        return pool;
    }

    ByteReader readerAt(int offset) {
        return new ByteReader(bytes, offset);
    }

    /** Returns a field that this class declares. */
    Member field(String name) {
        ByteReader input = readerAt(fieldsStart);
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            input.skip(2); // access_flags
            boolean isWanted = pool.textEquals(input.u2(), name);
            int descriptor = input.u2();
            if (isWanted) {
                return new Member(name(), name, pool.text(descriptor));
            }
            skipAttributes(input);
        }
        throw new IllegalArgumentException("it has no field " + name);
    }

    private static void skipAttributes(ByteReader input) {
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            input.skip(2); // attribute_name_index
            input.skip(input.s4());
        }
    }
}
