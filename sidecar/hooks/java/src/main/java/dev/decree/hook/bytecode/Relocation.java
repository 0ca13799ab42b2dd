package dev.decree.hook.bytecode;

/**
 * Inserts a prologue before a method's instructions and an epilogue before each return, and tells where everything
 * has moved.
 *
 * <p>Both must be a multiple of four bytes long, so that switches keep their alignment.
 */
final class Relocation {
    private final byte[] original;
    private final byte[] prologue;
    private final byte[] epilogue;
    private final int[] newOffsets;

    Relocation(byte[] original, byte[] prologue, byte[] epilogue) {
        this.original = original;
        this.prologue = prologue;
        this.epilogue = epilogue;
        newOffsets = new int[original.length + 1];
        int shift = prologue.length;
        for (int offset = 0; offset < original.length; offset = Opcodes.next(original, offset)) {
            newOffsets[offset] = offset + shift;
            if (Opcodes.isReturn(Opcodes.at(original, offset))) {
                shift += epilogue.length;
            }
        }
        newOffsets[original.length] = original.length + shift;
    }

    /** Returns the new offset of an instruction or of the code's end. For a return, it is that of its epilogue. */
    int newOffset(int offset) {
        return newOffsets[offset];
    }

    byte[] instructions() {
        byte[] code = new byte[newOffset(original.length)];
        System.arraycopy(prologue, 0, code, 0, prologue.length);
        int offset = 0;
        while (offset < original.length) {
            int next = Opcodes.next(original, offset);
            int destination = newOffset(offset);
            if (Opcodes.isReturn(Opcodes.at(original, offset))) {
                System.arraycopy(epilogue, 0, code, destination, epilogue.length);
                destination += epilogue.length;
            }
            System.arraycopy(original, offset, code, destination, next - offset);
            adjustJumps(code, offset, next);
            offset = next;
        }
        return code;
    }

    private void adjustJumps(byte[] code, int offset, int next) {
        int opcode = Opcodes.at(original, offset);
        if (Opcodes.isShortJump(opcode)) {
            int distance = newDistance(offset, (short) ByteReader.u2(original, offset + 1));
            if (distance != (short) distance) {
                throw new TooLargeException("a jump would be too far");
            }
            ByteWriter.setU2(code, newOffset(offset) + 1, distance);
        } else if (opcode == Opcodes.GOTO_W || opcode == Opcodes.JSR_W) {
            adjustWideJump(code, offset, offset + 1);
        } else if (opcode == Opcodes.TABLESWITCH || opcode == Opcodes.LOOKUPSWITCH) {
            int defaultJump = Opcodes.switchOperands(offset);
            adjustWideJump(code, offset, defaultJump);
            int stride = opcode == Opcodes.TABLESWITCH ? 4 : 8;
            for (int jump = defaultJump + 12; jump < next; jump += stride) {
                adjustWideJump(code, offset, jump);
            }
        }
    }

    private void adjustWideJump(byte[] code, int offset, int operand) {
        int distance = newDistance(offset, ByteReader.s4(original, operand));
        ByteWriter.setS4(code, newOffset(offset) + operand - offset, distance);
    }

    private int newDistance(int offset, int distance) {
        return newOffset(offset + distance) - newOffset(offset);
    }
}
