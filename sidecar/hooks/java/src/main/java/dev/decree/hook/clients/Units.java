package dev.decree.hook.clients;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Queue;

/**
 * Splits a recorded stream into events, lines or frames. How many of those a network read returns depends on timing,
 * so the application gets exactly one with each read. The sidecar limits a response's size, which bounds the queue.
 */
final class Units {
    /** The response's header that names the unit. */
    static final String HEADER = "decree-stream";

    private static final int MIN_FRAME_LENGTH = 16;

    private enum Kind {
        EVENTS,
        LINES,
        FRAMES
    }

    private final Kind kind;
    private final Queue<ByteBuffer> complete = new ArrayDeque<>();
    private final ByteArrayOutputStream partial = new ByteArrayOutputStream();
    private int previous;
    private int beforePrevious;
    private long frameLength;

    private Units(Kind kind) {
        this.kind = kind;
    }

    /** Takes the value of {@link #HEADER} or null. Returns null unless the response is a stream. */
    static Units of(Object header) {
        return switch (String.valueOf(header)) {
            case "events" -> new Units(Kind.EVENTS);
            case "lines" -> new Units(Kind.LINES);
            case "frames" -> new Units(Kind.FRAMES);
            default -> null;
        };
    }

    void add(ByteBuffer bytes) {
        while (bytes.hasRemaining()) {
            byte next = bytes.get();
            partial.write(next);
            if (kind == Kind.FRAMES ? endsFrame(next) : endsText(next)) {
                endUnit();
            }
        }
    }

    /** A frame begins with its length, in four big-endian bytes. */
    private boolean endsFrame(byte next) {
        if (partial.size() <= Integer.BYTES) {
            frameLength = frameLength << Byte.SIZE | Byte.toUnsignedInt(next);
        }
        return partial.size() >= Math.max(frameLength, MIN_FRAME_LENGTH);
    }

    private boolean endsText(byte next) {
        boolean followsLine = previous == '\n' || previous == '\r' && beforePrevious == '\n';
        beforePrevious = previous;
        previous = next;
        return next == '\n' && (kind == Kind.LINES || followsLine);
    }

    /** Makes a unit of the bytes since the last one, as at the stream's end. */
    void endUnit() {
        if (partial.size() > 0) {
            complete.add(ByteBuffer.wrap(partial.toByteArray()));
            partial.reset();
        }
        previous = 0;
        beforePrevious = 0;
        frameLength = 0;
    }

    boolean isEmpty() {
        return complete.isEmpty();
    }

    /** Removes and returns the next unit, or null. */
    ByteBuffer poll() {
        return complete.poll();
    }
}
