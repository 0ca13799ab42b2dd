package dev.decree.hook.clients;

import dev.decree.hook.support.BestEffort;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.net.SocketException;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** Hands OkHttp's read and call timeouts to the sidecar. The client sets a connection's own again for each request. */
final class OkHttpTimeouts {
    private OkHttpTimeouts() {}

    /** Turns off the timeouts of a call that has a connection, and returns its request with the limits. */
    static Object delegate(Object chain, Object call, Object exchange, Object request) {
        int read = (Integer) BestEffort.call(chain, "readTimeoutMillis");
        Object callTimeout = BestEffort.call(call, "timeout");
        long total = TimeUnit.NANOSECONDS.toMillis((Long) BestEffort.call(callTimeout, "timeoutNanos"));
        BestEffort.call(callTimeout, "exit");
        clearSocketTimeout(exchange);
        Object codec = BestEffort.field(exchange, "codec");
        // Newer versions keep both streams in one object.
        Object streams = BestEffort.hasField(codec, "source") ? codec : BestEffort.field(codec, "socket");
        for (String stream : List.of("source", "sink")) {
            BestEffort.get(BestEffort.field(streams, stream), "timeout", "clearTimeout");
        }
        Object builder = BestEffort.call(request, "newBuilder");
        new TimeLimits(read, read, total).addHeader((name, value) -> BestEffort.call(builder, "header", name, value));
        return BestEffort.call(builder, "build");
    }

    private static void clearSocketTimeout(Object exchange) {
        String getter = BestEffort.has(exchange, "connection") ? "connection" : "getConnection$okhttp";
        try {
            ((Socket) BestEffort.get(exchange, getter, "socket")).setSoTimeout(0);
        } catch (SocketException error) {
            throw new UncheckedIOException(error);
        }
    }
}
