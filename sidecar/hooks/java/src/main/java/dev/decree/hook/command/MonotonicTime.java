package dev.decree.hook.command;

import java.util.concurrent.TimeUnit;

/**
 * Log time on the scale of this process's {@code System.nanoTime}, from generator 5 on.
 *
 * <p>Reads and event loops keep the real clock, and can compare it with a value that a command has stored. The origin
 * differs among processes as it does without the hook, so only differences are equal in all replicas.
 */
public final class MonotonicTime {
    /** What {@code System.nanoTime} would have shown at the epoch. */
    private static final long ORIGIN = System.nanoTime() - TimeUnit.MILLISECONDS.toNanos(System.currentTimeMillis());

    /** After this long without a command, the process is taken to have caught up with the log. */
    private static final long IDLE_NANOS = TimeUnit.MINUTES.toNanos(10);

    /** The real time at which a command arrived, and its log time. */
    record Arrival(long realTime, long logTime) {
        /** Returns by how much the next command may be earlier than the real time {@code now}. */
        long lagAt(long now) {
            long lag = now - realTime < IDLE_NANOS ? Math.max(0, realTime - logTime) : 0;
            // The next command may take longer to arrive than this one did.
            return lag + Command.GRACE_NANOS;
        }
    }

    /** Null until a command of generator 5 or later arrives. */
    private static volatile Arrival latest;

    private MonotonicTime() {}

    /** Records that a command has arrived. */
    public static void observe(Scope scope) {
        if (scope.command().has(Capability.MONOTONIC_CLOCK)) {
            long logTime =
                    ORIGIN + TimeUnit.MILLISECONDS.toNanos(scope.command().logTime());
            latest = new Arrival(System.nanoTime(), logTime);
        }
    }

    /** Replaces {@code System.nanoTime}. */
    public static long nanoTime() {
        Scope scope = latest == null ? null : Scopes.currentWith(Capability.MONOTONIC_CLOCK);
        return scope == null ? System.nanoTime() : ORIGIN + scope.clock().readNanos();
    }

    /**
     * Converts the running code's time to one that the next command is not earlier than. A cleanup outside a command
     * needs that, because in a replay it would otherwise remove what the next command still finds unexpired.
     */
    public static long passedByCommands(long now) {
        return latest == null || Scopes.current() != null ? now : now - latest.lagAt(System.nanoTime());
    }
}
