package dev.decree.hook.command;

/** One delivery of a command, of the request that loads a snapshot, or of a {@linkplain #isRead read}. */
public final class Command {
    /**
     * How long work keeps a command's values after its end. Background work that a command starts usually ends by then.
     * A long-lived thread then returns to real values.
     */
    static final long GRACE_NANOS = 10_000_000_000L;

    static final String LOAD = "load";
    static final String READ = "read";

    private static final int MAX_REQUEST_LENGTH = 500;

    private final int generator;
    private final String position;
    private final long logTime;
    private final boolean isRead;
    private volatile String requestLine = "";
    private volatile String routes;
    private volatile boolean isDetached;
    private volatile boolean isProlonged;
    private volatile boolean isFinished;
    private volatile long finishedAt;

    Command(int generator, String position, long logTime) {
        this.generator = generator;
        this.position = position;
        this.logTime = logTime;
        this.isRead = position.equals(READ);
    }

    /** Returns whether the command's generator has a capability. */
    public boolean has(Capability capability) {
        return capability.isIn(generator) && (!isRead || capability.appliesToReads());
    }

    /** Returns the log position in decimal. It is meaningless unless this {@linkplain #isInLog is in the log}. */
    public String position() {
        return position;
    }

    /** Returns the log time in milliseconds since the epoch. */
    public long logTime() {
        return logTime;
    }

    /** Returns false for a snapshot's load and a read. They have values like a command, but no recorded calls. */
    public boolean isInLog() {
        return !isRead && !position.equals(LOAD);
    }

    /** Returns whether this is one of the sidecar's own requests during a replay, such as a health check. */
    public boolean isRead() {
        return isRead;
    }

    /**
     * Records what the server has received.
     *
     * @param line the method, a space and the target. More may follow after another space.
     * @param routesHeader the value of {@link HookHeader#ROUTES}, or null
     */
    public void describe(String line, String routesHeader) {
        requestLine = line;
        routes = routesHeader;
    }

    /** Returns {@code METHOD PATH} for a report: without the query, and in printable ASCII. */
    public String request() {
        String[] parts = requestLine.split("[ ?]", 3);
        if (parts.length < 2) {
            return "- -";
        }
        String request = (parts[0] + " " + parts[1]).replaceAll("[^ -~]", "_");
        return request.substring(0, Math.min(request.length(), MAX_REQUEST_LENGTH));
    }

    /** Returns the value of {@link HookHeader#ROUTES}, or null if the command has no routes. */
    public String routes() {
        return isInLog() && has(Capability.ROUTES) ? routes : null;
    }

    /** Records that the sidecar does not wait for the command's handler. */
    public void detach() {
        isDetached = true;
    }

    public boolean isDetached() {
        return isDetached;
    }

    /** Keeps the command's values after its response, until {@link #endHandler}. */
    public void prolong() {
        isProlonged = true;
    }

    /** Starts the grace period of a prolonged command, if it has responded. */
    public void endHandler() {
        finishedAt = System.nanoTime();
        isProlonged = false;
    }

    /** Records that the application has responded. */
    public void finish() {
        if (!isFinished) {
            finishedAt = System.nanoTime();
            isFinished = true;
        }
    }

    /** Returns whether the application has responded. */
    public boolean isFinished() {
        return isFinished;
    }

    /** Returns whether the application has responded, and the handler has ended. */
    boolean hasEnded() {
        return isFinished && !isProlonged;
    }

    /** Takes another command in the log. */
    boolean precedes(Command other) {
        return Long.compareUnsigned(Long.parseUnsignedLong(position), Long.parseUnsignedLong(other.position)) < 0;
    }

    /** Returns whether the command's work keeps its position and routes for ever. */
    public boolean marksLateWork() {
        return isInLog() && has(Capability.LATE_MARKS);
    }

    boolean isLive() {
        return !isFinished || isProlonged || !isRead && System.nanoTime() - finishedAt < GRACE_NANOS;
    }
}
