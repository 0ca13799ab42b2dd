package dev.decree.hook.clients;

import java.util.StringJoiner;
import java.util.function.BiConsumer;

/**
 * A client's timeouts in milliseconds, which the sidecar enforces in its place. Zero or less stands for no limit.
 *
 * @param head for the response's head
 * @param pause for each pause in its body
 * @param total for the whole call
 */
record TimeLimits(long head, long pause, long total) {
    static final String HEADER = "decree-timeout";

    /** Returns the limits of a client that has one timeout for every read. */
    static TimeLimits ofReads(long millis) {
        return new TimeLimits(millis, millis, 0);
    }

    static TimeLimits ofHead(long millis) {
        return new TimeLimits(millis, 0, 0);
    }

    /** Passes the header to {@code set}, unless there is no limit. */
    void addHeader(BiConsumer<String, String> set) {
        StringJoiner value = new StringJoiner(", ");
        if (head > 0) {
            value.add("head=" + head);
        }
        if (pause > 0) {
            value.add("pause=" + pause);
        }
        if (total > 0) {
            value.add("total=" + total);
        }
        if (value.length() > 0) {
            set.accept(HEADER, value.toString());
        }
    }
}
