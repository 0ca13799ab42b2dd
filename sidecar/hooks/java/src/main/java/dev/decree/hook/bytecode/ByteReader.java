package dev.decree.hook.bytecode;

import java.util.Arrays;

/** Reads the big-endian numbers of a class file. */
final class ByteReader {
    private final byte[] bytes;
    private int position;

    ByteReader(byte[] bytes, int position) {
        this.bytes = bytes;
        this.position = position;
    }

    static int u2(byte[] bytes, int offset) {
        return (bytes[offset] & 0xff) << 8 | bytes[offset + 1] & 0xff;
    }

    static int s4(byte[] bytes, int offset) {
        return u2(bytes, offset) << 16 | u2(bytes, offset + 2);
    }

    int u1() {
        return bytes[position++] & 0xff;
    }

    int u2() {
        position += 2;
        return u2(bytes, position - 2);
    }

    int s4() {
        position += 4;
        return s4(bytes, position - 4);
    }

    byte[] bytes(int length) {
        position += length;
        return Arrays.copyOfRange(bytes, position - length, position);
    }

    void skip(int length) {
        position += length;
    }

    int position() {
        return position;
    }
}
