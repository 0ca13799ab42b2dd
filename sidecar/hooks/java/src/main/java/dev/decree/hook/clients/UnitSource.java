package dev.decree.hook.clients;

import dev.decree.hook.support.Reflect;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;

/** An {@code okio.Source} that reads like a {@link UnitInputStream}. */
final class UnitSource implements InvocationHandler {
    private static final int MAX_READ = 8192;

    private final Object source;
    private final Units units;
    private InputStream stream;

    private UnitSource(Object source, Units units) {
        this.source = source;
        this.units = units;
    }

    static Object wrap(Object source, Units units) {
        return Reflect.proxy(source, new UnitSource(source, units));
    }

    /** Implements {@code long read(Buffer sink, long byteCount)}, and forwards the other methods. */
    @Override
    public Object invoke(Object proxy, Method method, Object[] arguments) throws Exception {
        if (!method.getName().equals("read")) {
            return Reflect.forward(source, method, arguments);
        }
        if (stream == null) {
            Object buffer = method.getParameterTypes()[0].getConstructor().newInstance();
            stream = new UnitInputStream(new SourceStream(source, method, buffer), units);
        }
        byte[] bytes = new byte[(int) Math.min((Long) arguments[1], MAX_READ)];
        int count = stream.read(bytes);
        if (count > 0) {
            Reflect.call(arguments[0], "write", bytes, 0, count);
        }
        return (long) count;
    }

    private static final class SourceStream extends InputStream {
        private final Object source;
        private final Method read;
        private final Object buffer;

        SourceStream(Object source, Method read, Object buffer) {
            this.source = source;
            this.read = read;
            this.buffer = buffer;
        }

        @Override
        public int read() throws IOException {
            byte[] one = new byte[1];
            return read(one, 0, 1) < 0 ? -1 : Byte.toUnsignedInt(one[0]);
        }

        @Override
        public int read(byte[] target, int offset, int length) throws IOException {
            try {
                if ((Long) Reflect.forward(source, read, new Object[] {buffer, (long) length}) < 0) {
                    return -1;
                }
            } catch (IOException | RuntimeException error) {
                throw error;
            } catch (Exception error) {
                throw new IOException(error);
            }
            byte[] bytes = (byte[]) Reflect.call(buffer, "readByteArray");
            System.arraycopy(bytes, 0, target, offset, bytes.length);
            return bytes.length;
        }
    }
}
