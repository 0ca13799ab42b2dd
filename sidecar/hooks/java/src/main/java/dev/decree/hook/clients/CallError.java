package dev.decree.hook.clients;

import dev.decree.hook.support.BestEffort;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.util.function.Function;

/** The sidecar's report that a call has timed out or could not connect. The application gets it as an exception. */
record CallError(boolean isTimeout, String message) {
    static final String HEADER = "decree-error";

    /** Takes the value of {@link #HEADER} or null. Returns null unless the response stands for an error. */
    static CallError of(Object header) {
        if (!(header instanceof String value)) {
            return null;
        }
        String[] parts = value.split(" ", 2);
        boolean isTimeout = parts[0].equals("timeout");
        return isTimeout || parts[0].equals("connect") ? new CallError(isTimeout, parts[parts.length - 1]) : null;
    }

    /** Returns the exception of a client on the JDK's sockets. */
    IOException toException() {
        return isTimeout ? new SocketTimeoutException(message) : new ConnectException(message);
    }

    /** Returns the exception of a client that has its own class for timeouts. */
    Throwable toException(Function<String, Object> newTimeout) {
        return isTimeout
                ? BestEffort.attempt(() -> (Throwable) newTimeout.apply(message), toException())
                : toException();
    }
}
