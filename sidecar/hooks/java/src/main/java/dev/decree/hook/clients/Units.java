package dev.decree.hook.clients;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Queue;

/**
 * Splits a recorded stream into events or lines. How many of those a network read returns depends on timing, so the
 * application gets exactly one with each read. The sidecar limits a response's size, which bounds the queue.
 */
final class Units {
    /** The response's header that names the unit. */
    static final String HEADER = "decree-stream";

    private final boolean areLines;
    private final Queue<ByteBuffer> complete = new ArrayDeque<>();
    private final ByteArrayOutputStream partial = new ByteArrayOutputStream();
    private int previous;
    private int beforePrevious;

    private Units(boolean areLines) {
        this.areLines = areLines;
    }

    /** Takes the value of {@link #HEADER} or null. Returns null unless the response is a stream. */
    static Units of(Object header) {
        boolean areLines = "lines".equals(header);
        return areLines || "events".equals(header) ? new Units(areLines) : null;
    }

    void add(ByteBuffer bytes) {
        while (bytes.hasRemaining()) {
            byte next = bytes.get();
            partial.write(next);
            boolean followsLine = previous == '\n' || previous == '\r' && beforePrevious == '\n';
            beforePrevious = previous;
            previous = next;
            if (next == '\n' && (areLines || followsLine)) {
                endUnit();
            }
        }
    }

    /** Makes a unit of the bytes since the last one, as at the stream's end. */
    void endUnit() {
        if (partial.size() > 0) {
            complete.add(ByteBuffer.wrap(partial.toByteArray()));
            partial.reset();
        }
        previous = 0;
        beforePrevious = 0;
    }

    boolean isEmpty() {
        return complete.isEmpty();
    }

    /** Removes and returns the next unit, or null. */
    ByteBuffer poll() {
        return complete.poll();
    }
}
