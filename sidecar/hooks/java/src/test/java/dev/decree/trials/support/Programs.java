package dev.decree.trials.support;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.UUID;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/** What the programs under test have in common. */
public final class Programs {
    private Programs() {}

    /** Returns a loopback address whose port the system chooses. */
    public static InetSocketAddress anyPort() {
        return new InetSocketAddress(InetAddress.getLoopbackAddress(), 0);
    }

    /** Returns the time in milliseconds and a random ID, separated by a space. */
    public static String values() {
        return Instant.now().toEpochMilli() + " " + UUID.randomUUID();
    }

    /** Takes the target {@code /fetch/PORT}, and returns the body that this local port responds with. */
    public static String fetch(String target) {
        String url = "http://127.0.0.1:" + target.split("[/?]")[2] + "/";
        try (InputStream body = URI.create(url).toURL().openStream()) {
            return new String(body.readAllBytes(), StandardCharsets.UTF_8);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Reads the real monotonic clock, also in a command. The hook does not see a call by reflection. */
    public static long realNanoTime() {
        try {
            return (Long) System.class.getMethod("nanoTime").invoke(null);
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException(error);
        }
    }

    /** Tells the test the program's port, and serves until the test closes the standard input or ends. */
    public static void serve(int port) throws IOException {
        System.out.println(Replica.PORT_PREFIX + port);
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    /** Waits for a result, but not forever. */
    public static <T> T await(Future<T> result) throws Exception {
        return result.get(Jvm.PATIENCE.toSeconds(), TimeUnit.SECONDS);
    }
}
