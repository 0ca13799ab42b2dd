package dev.decree.hook.command;

/**
 * What each generator does. A log names its generator, so a released constant must never change. Generators 1 to 4 have
 * the same values in Java.
 */
public enum Capability {
    /** The sidecar may attach {@link Conditions} to a command. */
    HANDLERS(5),
    /** {@code System.nanoTime} follows log time. */
    MONOTONIC_CLOCK(5),
    /** A busy loop needs many reads to advance the clock by a millisecond. */
    SLOW_BUSY_CLOCK(5),
    /** The JDK's expired timeouts and the sleeps of a thread's subclass advance the clock. */
    ALL_WAITS(5),
    /** A stage has the time of the command that completes its future. */
    COMPLETION_TIMES(5),
    /** A command's values reach coroutines, Guava's listeners, timer tasks and rejected tasks. */
    LIBRARY_TASKS(5),
    /** A stream's name omits Groovy's runtime and the numbers of its scripts. */
    GROOVY_CALLERS(5),
    /** Sets whose order would depend on identity hashes have a repeatable one. */
    SET_ORDER(5),
    /** A signature's nonce depends on its key and message. */
    SIGNATURE_NONCES(5),
    /** SQLite's time and random functions have the command's values. */
    SQL_VALUES(5),
    /** H2 writes each commit to its file at once. */
    IMMEDIATE_COMMITS(5),
    /** A command lasts until its handler ends, however long after the response that is. */
    HANDLER_CALLS(6),
    /** A request whose URL matches one of the command's routes goes to the sidecar. */
    ROUTES(7),
    /** A recorded response may arrive as a stream, of which each read returns one event or line. */
    STREAMS(7),
    /** A command's values reach the listeners of Vert.x's {@code succeededFuture} and {@code failedFuture}. */
    COMPLETED_FUTURES(7),
    /** Every HTTP request goes to the sidecar unless a rule leaves it direct, and other traffic is refused. */
    ALL_CALLS(8),
    /** Work keeps a command's position and routes after it has lost its values. */
    LATE_MARKS(8),
    /** The names of temporary files come from the command's entropy. */
    TEMPORARY_NAMES(8);

    private final int firstGenerator;

    Capability(int firstGenerator) {
        this.firstGenerator = firstGenerator;
    }

    /** A {@linkplain Command#isRead read} must respond as it does outside a replay, and affect no command's values. */
    boolean appliesToReads() {
        return this != SET_ORDER && this != COMPLETION_TIMES && this != HANDLERS && this != TEMPORARY_NAMES;
    }

    boolean isIn(int generator) {
        return generator >= firstGenerator;
    }
}
