package dev.decree.hook.command;

/** One delivery of a command, or of the request that loads a snapshot. */
public final class Command {
    /**
     * How long work keeps a command's values after the response. Background work that a command starts usually ends by
     * then. A long-lived thread then returns to real values.
     */
    static final long GRACE_NANOS = 10_000_000_000L;

    private static final String LOAD = "load";

    private final int generator;
    private final String position;
    private final long logTime;
    private volatile boolean isFinished;
    private volatile long finishedAt;

    Command(int generator, String position, long logTime) {
        this.generator = generator;
        this.position = position;
        this.logTime = logTime;
    }

    /** Returns whether the command has this generator or a later one. Generators 1 to 4 have the same values. */
    public boolean hasGenerator(int first) {
        return generator >= first;
    }

    /** Returns the log position in decimal. It is meaningless for a {@linkplain #isLoad load}. */
    public String position() {
        return position;
    }

    /** Returns the log time in milliseconds since the epoch. */
    public long logTime() {
        return logTime;
    }

    /** Returns whether this request loads a snapshot. It has values like a command, but its calls are not recorded. */
    public boolean isLoad() {
        return position.equals(LOAD);
    }

    /** Records that the application has responded. */
    public void finish() {
        if (!isFinished) {
            finishedAt = System.nanoTime();
            isFinished = true;
        }
    }

    boolean isFinished() {
        return isFinished;
    }

    boolean isLive() {
        return !isFinished || System.nanoTime() - finishedAt < GRACE_NANOS;
    }
}
