package dev.decree.hook.command;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.LongSupplier;

/**
 * One thread's or task's view of a command.
 *
 * <p>Each has its own clock. Otherwise a background task that sleeps would change the time that the handler sees, by
 * an amount that depends on the speed of the replica.
 */
public final class Scope {
    private final Command command;
    private final Entropy entropy;
    private final Map<Object, Object> generatorStates;
    private final CommandClock clock;
    /** False if the scope only carries the command's mark: its position and routes. */
    private final boolean hasValues;
    /** The {@code nanoTime} at which this work's own grace period ends, or null if it has had none. */
    private volatile Long graceEnd;
    /** The log time of the command that has caused this work to begin, or null. */
    private volatile LongSupplier causedAt;

    private Scope(
            Command command,
            Entropy entropy,
            Map<Object, Object> generatorStates,
            CommandClock clock,
            Long graceEnd,
            boolean hasValues) {
        this.command = command;
        this.entropy = entropy;
        this.generatorStates = generatorStates;
        this.clock = clock;
        this.graceEnd = graceEnd;
        this.hasValues = hasValues;
    }

    /** Returns the scope of a new command's handler. */
    static Scope begin(int generator, String position, long logTime, byte[] seed) {
        Command command = new Command(generator, position, logTime);
        long busyReads = command.isInLog() ? CommandClock.BUSY_READS : CommandClock.BUSY_READS_IN_LOAD;
        long readsPerMilli = command.has(Capability.SLOW_BUSY_CLOCK) ? CommandClock.READS_PER_MILLI : 1;
        CommandClock clock = new CommandClock(logTime, busyReads, readsPerMilli);
        return new Scope(command, new Entropy(seed), new ConcurrentHashMap<>(), clock, null, true);
    }

    public Command command() {
        return command;
    }

    public Entropy entropy() {
        return entropy;
    }

    public CommandClock clock() {
        return clock;
    }

    /** Returns a place for the state that a library's generator would otherwise carry from one command to the next. */
    public Map<Object, Object> generatorStates() {
        return generatorStates;
    }

    /** Returns a scope for parallel work. Its values depend on the name, and on the number of earlier such forks. */
    public Scope fork(String name) {
        return new Scope(command, entropy.fork(name), new ConcurrentHashMap<>(), clock.copy(), graceEnd, hasValues);
    }

    /**
     * Returns a scope that continues this one's streams in another thread. An event loop runs a callback at once in one
     * replica and queues it in another, and both must give the same values.
     */
    public Scope continuation() {
        return new Scope(command, entropy, generatorStates, clock.copy(), graceEnd, hasValues);
    }

    /** Returns a continuation for work that starts after a delay. It gets no grace period of its own. */
    public Scope delayedBy(long nanos) {
        if (nanos <= 0) {
            return this;
        }
        CommandClock later = clock.copy();
        later.addWait(nanos);
        return new Scope(command, entropy, generatorStates, later, System.nanoTime(), hasValues);
    }

    /** Returns a continuation that has only the command's mark, as has every scope that derives from it. */
    public Scope withoutValues() {
        return hasValues ? new Scope(command, entropy, generatorStates, clock, graceEnd, false) : this;
    }

    /** Returns a continuation whose clock shows another time. */
    public Scope at(long millis) {
        return new Scope(command, entropy, generatorStates, clock.at(millis), graceEnd, hasValues);
    }

    /**
     * Returns a continuation for work that a later command may cause to begin. Its clock then shows at least that
     * command's time, unless its own command is still running: the order of overlapping commands is a race.
     */
    public Scope notBefore(LongSupplier laterTime) {
        Scope scope = continuation();
        scope.causedAt = laterTime;
        return scope;
    }

    /**
     * Records that queued work begins. A replay can fill a queue much faster than its workers empty it, so the grace
     * period starts again. It does so only once, or a task that queues itself would never leave the command.
     */
    void resume() {
        if (graceEnd == null && command.isFinished() && !command.isRead()) {
            graceEnd = System.nanoTime() + Command.GRACE_NANOS;
        }
        if (causedAt != null && command.isFinished()) {
            clock.advanceTo(causedAt.getAsLong());
        }
    }

    boolean isLive() {
        return hasValues && (command.isLive() || graceEnd != null && System.nanoTime() - graceEnd < 0);
    }
}
