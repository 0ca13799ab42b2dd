package dev.decree.hook.bytecode;

import java.util.ArrayList;
import java.util.List;

/** A method's {@code StackMapTable}, which gives the verifier the types at each target of a jump. */
final class StackMap {
    static final String ATTRIBUTE = "StackMapTable";

    // Frame types. The two compact ones include the distance from the previous frame.
    private static final int COMPACT_ONE_ITEM = 64;
    private static final int COMPACT_END = 128;
    private static final int ONE_ITEM = 247;
    private static final int SAME = 251;
    private static final int FULL = 255;

    // The verification types that have an operand.
    private static final int OBJECT = 7;
    private static final int UNINITIALIZED = 8;

    /** A frame of a type that is not compact. {@code content} follows the distance. */
    private record Frame(int offset, int type, byte[] content) {}

    private final List<Frame> frames = new ArrayList<>();

    /** Adds the frames of an existing attribute, at their new offsets. */
    void addRelocated(byte[] attribute, Relocation relocation) {
        ByteReader input = new ByteReader(attribute, 0);
        int offset = -1;
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            int type = input.u1();
            if (type < COMPACT_END) {
                offset += 1 + type % COMPACT_ONE_ITEM;
                type = type < COMPACT_ONE_ITEM ? SAME : ONE_ITEM;
            } else {
                offset += 1 + input.u2();
            }
            frames.add(new Frame(relocation.newOffset(offset), type, readContent(type, input, relocation)));
        }
    }

    /** Adds a first frame, which has the method's arguments and an empty stack. */
    void addEntryFrame(int offset) {
        frames.add(new Frame(offset, SAME, new byte[0]));
    }

    /** Adds a last frame, which has no local variables and an exception on the stack. */
    void addHandlerFrame(int offset, int exceptionClass) {
        byte[] content =
                new ByteWriter().u2(0).u2(1).u1(OBJECT).u2(exceptionClass).toArray();
        frames.add(new Frame(offset, FULL, content));
    }

    boolean isEmpty() {
        return frames.isEmpty();
    }

    byte[] toAttribute() {
        ByteWriter output = new ByteWriter().u2(frames.size());
        int previous = -1;
        for (Frame frame : frames) {
            output.u1(frame.type()).u2(frame.offset() - previous - 1).bytes(frame.content());
            previous = frame.offset();
        }
        return output.toArray();
    }

    private static byte[] readContent(int type, ByteReader input, Relocation relocation) {
        ByteWriter content = new ByteWriter();
        if (type == ONE_ITEM) {
            copyTypes(1, input, content, relocation);
        } else if (type == FULL) {
            int locals = input.u2();
            copyTypes(locals, input, content.u2(locals), relocation);
            int stackItems = input.u2();
            copyTypes(stackItems, input, content.u2(stackItems), relocation);
        } else if (type > SAME) {
            copyTypes(type - SAME, input, content, relocation);
        }
        return content.toArray();
    }

    private static void copyTypes(int count, ByteReader input, ByteWriter output, Relocation relocation) {
        for (int i = 0; i < count; i++) {
            int tag = input.u1();
            output.u1(tag);
            if (tag == OBJECT) {
                output.u2(input.u2());
            } else if (tag == UNINITIALIZED) {
                output.u2(relocation.newOffset(input.u2()));
            }
        }
    }
}
