package dev.decree.hook.command;

/**
 * The wall clock of a client's read. It lags, so that it does not pass a write that the read does not see.
 *
 * @param floor its earliest time, in milliseconds since the epoch
 * @param lag how many milliseconds it is behind the real clock
 */
public record ReadClock(long floor, long lag) {
    /** Returns the time in milliseconds since the epoch. */
    public long read() {
        return Math.max(floor, System.currentTimeMillis() - lag);
    }
}
