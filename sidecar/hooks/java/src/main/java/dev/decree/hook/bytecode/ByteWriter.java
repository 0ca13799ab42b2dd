package dev.decree.hook.bytecode;

import java.util.Arrays;

/** Writes the big-endian numbers of a class file. */
final class ByteWriter {
    private byte[] bytes;
    private int size;

    ByteWriter() {
        this(32);
    }

    ByteWriter(int capacity) {
        bytes = new byte[capacity];
    }

    static void setU2(byte[] bytes, int offset, int value) {
        bytes[offset] = (byte) (value >> 8);
        bytes[offset + 1] = (byte) value;
    }

    static void setS4(byte[] bytes, int offset, int value) {
        setU2(bytes, offset, value >> 16);
        setU2(bytes, offset + 2, value);
    }

    ByteWriter u1(int value) {
        reserve(1);
        bytes[size++] = (byte) value;
        return this;
    }

    ByteWriter u2(int value) {
        return u1(value >> 8).u1(value);
    }

    ByteWriter s4(int value) {
        return u2(value >> 16).u2(value);
    }

    ByteWriter bytes(byte[] source) {
        return bytes(source, 0, source.length);
    }

    ByteWriter bytes(byte[] source, int start, int end) {
        reserve(end - start);
        System.arraycopy(source, start, bytes, size, end - start);
        size += end - start;
        return this;
    }

    int size() {
        return size;
    }

    byte[] toArray() {
        return Arrays.copyOf(bytes, size);
    }

    private void reserve(int length) {
        if (size + length > bytes.length) {
            bytes = Arrays.copyOf(bytes, 2 * (size + length));
        }
    }
}
