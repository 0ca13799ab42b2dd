package dev.decree.hook.clients;

import java.io.IOException;
import java.io.InputStream;
import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.util.Objects;

/** Returns one of a stream's {@link Units} with each read, or as much of it as fits. An error follows the last unit. */
final class UnitInputStream extends InputStream {
    private final InputStream source;
    private final Units units;
    private final byte[] received = new byte[8192];
    private ByteBuffer current = ByteBuffer.allocate(0);
    private boolean hasEnded;
    private IOException failure;
    private volatile boolean isClosed;

    UnitInputStream(InputStream source, Units units) {
        this.source = source;
        this.units = units;
    }

    @Override
    public int read() throws IOException {
        return awaitUnit() ? Byte.toUnsignedInt(current.get()) : -1;
    }

    @Override
    public int read(byte[] target, int offset, int length) throws IOException {
        Objects.checkFromIndexSize(offset, length, target.length);
        if (length == 0) {
            return 0;
        }
        if (!awaitUnit()) {
            return -1;
        }
        int count = Math.min(length, current.remaining());
        current.get(target, offset, count);
        return count;
    }

    /** Counts only the current unit. Buffered streams and readers would otherwise join those that have arrived. */
    @Override
    public int available() {
        return current.remaining();
    }

    @Override
    public void close() throws IOException {
        isClosed = true;
        source.close();
    }

    /** Returns false at the end. */
    private boolean awaitUnit() throws IOException {
        if (isClosed) {
            throw new IOException("stream is closed");
        }
        if (current.hasRemaining()) {
            return true;
        }
        while (units.isEmpty() && !hasEnded) {
            receive();
        }
        if (!units.isEmpty()) {
            current = units.poll();
        } else if (failure != null) {
            throw failure;
        }
        return current.hasRemaining();
    }

    private void receive() throws InterruptedIOException {
        int count = -1;
        try {
            count = source.read(received);
        } catch (InterruptedIOException timeout) {
            // The caller may read again, and the unit then continues.
            throw timeout;
        } catch (IOException error) {
            failure = error;
        }
        if (count < 0) {
            hasEnded = true;
            units.endUnit();
        } else {
            units.add(ByteBuffer.wrap(received, 0, count));
        }
    }
}
