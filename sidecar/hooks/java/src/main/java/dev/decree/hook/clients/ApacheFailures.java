package dev.decree.hook.clients;

import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.WeakIdentityMap;
import java.io.IOException;

/** Hands the socket timeout of Apache's connections to the sidecar, and raises the errors that the sidecar reports. */
public final class ApacheFailures {
    /** Stands for no timeout. Unlike 0, it shows that the client has not set another one since. */
    private static final int TURNED_OFF = Integer.MAX_VALUE;

    /** The timeouts that the hook has turned off, by their connections. */
    private static final WeakIdentityMap<Long> TIMEOUTS = new WeakIdentityMap<>();

    private ApacheFailures() {}

    /** Takes a request that a connection is about to send, and its detour or null. */
    static void onRequest(Object connection, Object request, Detour detour) {
        boolean delegates = detour != null && detour.delegatesFailures();
        Long earlier = TIMEOUTS.remove(connection);
        if (!delegates && earlier == null) {
            return;
        }
        BestEffort.run(() -> {
            Object timeout = BestEffort.call(connection, "getSocketTimeout");
            long millis = earlier != null && toMillis(timeout) == TURNED_OFF ? earlier : toMillis(timeout);
            setTimeout(connection, timeout, delegates ? TURNED_OFF : millis);
            if (delegates) {
                TIMEOUTS.put(connection, millis);
                TimeLimits.ofReads(millis)
                        .addHeader((name, value) -> BestEffort.call(request, "setHeader", name, value));
            }
        });
    }

    /** Takes the head of a response, and returns it unless it stands for an error. */
    public static Object raise(Object response, Object connection) throws IOException {
        CallError error = response == null || TIMEOUTS.get(connection) == null
                ? null
                : BestEffort.attempt(() -> CallError.of(ApacheRouting.headerOf(response, CallError.HEADER)), null);
        if (error != null) {
            throw error.toException();
        }
        return response;
    }

    /** Version 4 has a number, and version 5 an object or null. */
    private static long toMillis(Object timeout) {
        if (timeout instanceof Integer millis) {
            return millis;
        }
        return timeout == null ? 0 : (Long) BestEffort.call(timeout, "toMilliseconds");
    }

    private static void setTimeout(Object connection, Object current, long millis) {
        if (current instanceof Integer) {
            BestEffort.call(connection, "setSocketTimeout", (int) millis);
        } else if (current != null) {
            BestEffort.call(connection, "setSocketTimeout", BestEffort.call(current, "ofMilliseconds", millis));
        }
    }
}
