package dev.decree.hook.command;

/**
 * The clock of one piece of a command's work.
 *
 * <p>It stands at the log time, so an extra read changes nothing. It advances only so that a loop which waits on it
 * ends, by rules that never depend on real time.
 */
public final class CommandClock {
    /** After this many reads the code is taken for a busy loop, and further reads advance the clock. */
    static final long BUSY_READS = 100_000;
    /** Loading a snapshot may read the clock for every row, and must not pass the time of the next command. */
    static final long BUSY_READS_IN_LOAD = 10_000_000;

    /**
     * From generator 5 on, this many busy reads add a millisecond. Before, each one did, so a large import ended
     * minutes after the time of the next command.
     */
    static final long READS_PER_MILLI = 1_000;

    private static final long NANOS_PER_MILLI = 1_000_000;
    /**
     * How often code polls for a lock depends on the replica's speed. The clock therefore omits waits of at most this
     * length, until they add up to more than {@link #SHORT_WAITS_TOTAL}. It then includes all of them.
     */
    private static final long SHORT_WAIT = 250 * NANOS_PER_MILLI;

    private static final long SHORT_WAITS_TOTAL = 2_000 * NANOS_PER_MILLI;

    private final long busyReads;
    private final long readsPerMilli;
    private long millis;
    private long reads;
    private long monotonicReads;
    private long shortWaits;

    CommandClock(long millis, long busyReads, long readsPerMilli) {
        this.millis = millis;
        this.busyReads = busyReads;
        this.readsPerMilli = readsPerMilli;
    }

    /** Reads the clock for the application, in milliseconds since the epoch. */
    public synchronized long read() {
        reads++;
        if (reads > busyReads && (reads - busyReads) % readsPerMilli == 0) {
            millis++;
        }
        return peek();
    }

    /**
     * Reads the clock in nanoseconds since the epoch, for {@link MonotonicTime}. Libraries spin on that clock for as
     * long as a race lasts, so these reads never advance the wall clock.
     */
    synchronized long readNanos() {
        monotonicReads++;
        long busyNanos = Math.max(0, monotonicReads - busyReads) * (NANOS_PER_MILLI / READS_PER_MILLI);
        return peek() * NANOS_PER_MILLI + busyNanos;
    }

    /** Returns the time without counting a read. */
    public synchronized long peek() {
        return shortWaits > SHORT_WAITS_TOTAL ? millis + shortWaits / NANOS_PER_MILLI : millis;
    }

    /** Records a sleep or an expired timeout of this nominal length. */
    public synchronized void addWait(long nanos) {
        if (nanos > SHORT_WAIT) {
            millis += nanos / NANOS_PER_MILLI;
        } else if (nanos > 0) {
            shortWaits += nanos;
        }
    }

    /** Records a wait for a certain time, which the clock then shows. */
    public synchronized void addDelay(long nanos) {
        millis += -Math.floorDiv(-nanos, NANOS_PER_MILLI);
    }

    /** Moves the clock forward to a time, unless it is already later. */
    synchronized void advanceTo(long laterMillis) {
        millis += Math.max(0, laterMillis - peek());
    }

    synchronized CommandClock copy() {
        CommandClock copy = at(millis);
        copy.reads = reads;
        copy.monotonicReads = monotonicReads;
        copy.shortWaits = shortWaits;
        return copy;
    }

    CommandClock at(long otherMillis) {
        return new CommandClock(otherMillis, busyReads, readsPerMilli);
    }
}
