package dev.decree.hook.bytecode;

/**
 * Inserts code into a method, and tells where the original instructions have moved.
 *
 * <p>Each insertion must be a multiple of four bytes long, so that switches keep their alignment.
 */
final class Relocation {
    /** Code to insert around one instruction. A jump to the instruction leads to {@code before}. */
    record Insertion(byte[] before, byte[] after) {}

    private final byte[] original;
    private final byte[] prologue;
    private final Insertion[] insertions;
    private final int[] newOffsets;

    /** Takes the code for the method's entry, and for each offset an insertion or null. No jump can have one. */
    Relocation(byte[] original, byte[] prologue, Insertion[] insertions) {
        this.original = original;
        this.prologue = prologue;
        this.insertions = insertions;
        newOffsets = new int[original.length + 1];
        int shift = prologue.length;
        for (int offset = 0; offset < original.length; offset = Opcodes.next(original, offset)) {
            newOffsets[offset] = offset + shift;
            Insertion insertion = insertions[offset];
            if (insertion != null) {
                shift += insertion.before().length + insertion.after().length;
            }
        }
        newOffsets[original.length] = original.length + shift;
    }

    /** Returns the new offset of an instruction, including what is inserted before it, or of the code's end. */
    int newOffset(int offset) {
        return newOffsets[offset];
    }

    byte[] instructions() {
        ByteWriter output = new ByteWriter(newOffset(original.length)).bytes(prologue);
        int copied = 0;
        for (int offset = 0; offset < original.length; offset++) {
            Insertion insertion = insertions[offset];
            if (insertion != null) {
                int next = Opcodes.next(original, offset);
                output.bytes(original, copied, offset);
                output.bytes(insertion.before()).bytes(original, offset, next).bytes(insertion.after());
                copied = next;
            }
        }
        byte[] code = output.bytes(original, copied, original.length).toArray();
        for (int offset = 0; offset < original.length; offset = Opcodes.next(original, offset)) {
            adjustJumps(code, offset);
        }
        return code;
    }

    private void adjustJumps(byte[] code, int offset) {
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
            for (int jump = defaultJump + 12; jump < Opcodes.next(original, offset); jump += stride) {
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
