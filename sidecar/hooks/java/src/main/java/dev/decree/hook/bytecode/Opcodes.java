package dev.decree.hook.bytecode;

/** The instructions that the editor emits or has to recognize, and the length of every instruction. */
final class Opcodes {
    static final int NOP = 0x00;
    static final int LDC_W = 0x13;
    static final int ILOAD = 0x15;
    static final int ALOAD_0 = 0x2a;
    static final int ISTORE = 0x36;
    static final int DUP2 = 0x5c;
    static final int IINC = 0x84;
    static final int IFEQ = 0x99;
    static final int JSR = 0xa8;
    static final int TABLESWITCH = 0xaa;
    static final int LOOKUPSWITCH = 0xab;
    static final int IRETURN = 0xac;
    static final int RETURN = 0xb1;
    static final int GETFIELD = 0xb4;
    static final int PUTFIELD = 0xb5;
    static final int INVOKEVIRTUAL = 0xb6;
    static final int INVOKESPECIAL = 0xb7;
    static final int INVOKESTATIC = 0xb8;
    static final int INVOKEINTERFACE = 0xb9;
    static final int ATHROW = 0xbf;
    static final int CHECKCAST = 0xc0;
    static final int WIDE = 0xc4;
    static final int IFNULL = 0xc6;
    static final int IFNONNULL = 0xc7;
    static final int GOTO_W = 0xc8;
    static final int JSR_W = 0xc9;

    /** One digit for each opcode, in rows of 16. The switches and {@code wide} have no fixed length. */
    private static final String LENGTHS = ""
            + "1111111111111111"
            + "2323322222111111"
            + "1111111111111111"
            + "1111112222211111"
            + "1111111111111111"
            + "1111111111111111"
            + "1111111111111111"
            + "1111111111111111"
            + "1111311111111111"
            + "1111111113333333"
            + "3333333332001111"
            + "1133333335532311"
            + "3311043355";

    private Opcodes() {}

    static int at(byte[] code, int offset) {
        return code[offset] & 0xff;
    }

    static boolean isReturn(int opcode) {
        return opcode >= IRETURN && opcode <= RETURN;
    }

    /** Returns whether the instruction calls a method that the constant pool names. */
    static boolean isCall(int opcode) {
        return opcode >= INVOKEVIRTUAL && opcode <= INVOKEINTERFACE;
    }

    static boolean isShortJump(int opcode) {
        return opcode >= IFEQ && opcode <= JSR || opcode == IFNULL || opcode == IFNONNULL;
    }

    /** Returns the offset of a switch's operands, which are aligned to four bytes. */
    static int switchOperands(int offset) {
        return (offset + 4) & ~3;
    }

    /** Returns the offset of the instruction after the one at {@code offset}. */
    static int next(byte[] code, int offset) {
        int opcode = at(code, offset);
        int operands = switchOperands(offset);
        return switch (opcode) {
            case TABLESWITCH -> {
                int cases = ByteReader.s4(code, operands + 8) - ByteReader.s4(code, operands + 4) + 1;
                yield operands + 12 + 4 * cases;
            }
            case LOOKUPSWITCH -> operands + 8 + 8 * ByteReader.s4(code, operands + 4);
            case WIDE -> offset + (at(code, offset + 1) == IINC ? 6 : 4);
            default -> offset + LENGTHS.charAt(opcode) - '0';
        };
    }
}
