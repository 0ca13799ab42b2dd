package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.around;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Call;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.util.ArrayList;
import java.util.Date;
import java.util.List;
import java.util.concurrent.TimeUnit;

/**
 * Counts the expired timeouts of the JDK's synchronizers, from generator 5 on. {@link Waits} has the few that earlier
 * generators count.
 *
 * <p>One timed method often calls another with the real time that remains, which differs among replicas. Only the
 * outermost one therefore counts.
 */
public final class Timeouts {
    private static final String CONCURRENT = "java/util/concurrent/";

    private enum Kind {
        /** A wait that advances the clock if it expires. */
        COUNTED,
        /** A wait within another one, or outside a command of generator 5. */
        IGNORED,
        /** A method of {@code DelayQueue}. It waits for an element's due time, so even short waits count at once. */
        DELAY_QUEUE
    }

    private record Wait(Wait parent, Scope scope, Kind kind, long start, long nanos) {}

    private static final ThreadLocal<Wait> CURRENT = new ThreadLocal<>();

    private Timeouts() {}

    public static List<Rule> rules() {
        Call end = call(Timeouts.class, "end");
        Advice timed = around(call(Timeouts.class, "begin", argument(0), argument(1)), end);
        Advice timedAfterValue = around(call(Timeouts.class, "begin", argument(1), argument(2)), end);
        List<Rule> rules = new ArrayList<>(List.of(
                rule(
                        CONCURRENT + "DelayQueue",
                        "take() | poll(long, TimeUnit)",
                        around(call(Timeouts.class, "beginDelayQueue"), end)),
                rule(CONCURRENT + "Exchanger", "exchange(Object, long, TimeUnit)", timedAfterValue),
                rule(CONCURRENT + "ForkJoinTask", "get(long, TimeUnit)", timed),
                rule(CONCURRENT + "LinkedTransferQueue", "poll(long, TimeUnit)", timed),
                rule(CONCURRENT + "LinkedTransferQueue", "tryTransfer(Object, long, TimeUnit)", timedAfterValue),
                rule(CONCURRENT + "Phaser", "awaitAdvanceInterruptibly(int, long, TimeUnit)", timedAfterValue),
                rule(CONCURRENT + "SynchronousQueue", "poll(long, TimeUnit)", timed),
                rule(CONCURRENT + "SynchronousQueue", "offer(Object, long, TimeUnit)", timedAfterValue),
                rule(
                        CONCURRENT + "TimeUnit",
                        "timedWait(..) | timedJoin(..)",
                        around(call(Timeouts.class, "begin", argument(1), THIS), end)),
                rule(
                        CONCURRENT + "locks/StampedLock",
                        "tryReadLock(long, TimeUnit) | tryWriteLock(long, TimeUnit)",
                        timed)));
        rules.addAll(synchronizerRules(CONCURRENT + "locks/AbstractQueuedSynchronizer"));
        rules.addAll(synchronizerRules(CONCURRENT + "locks/AbstractQueuedLongSynchronizer"));
        return rules;
    }

    /** The other locks, queues, latches and barriers are built on these methods. */
    private static List<Rule> synchronizerRules(String synchronizer) {
        Call end = call(Timeouts.class, "end");
        String condition = synchronizer.concat("$ConditionObject");
        return List.of(
                rule(
                        synchronizer,
                        "tryAcquireNanos(..) | tryAcquireSharedNanos(..)",
                        around(call(Timeouts.class, "beginNanos", argument(1)), end)),
                rule(condition, "awaitNanos(long)", around(call(Timeouts.class, "beginNanos", argument(0)), end)),
                rule(
                        condition,
                        "awaitUntil(Date)",
                        around(call(Timeouts.class, "beginUntil", argument(0)), end),
                        replaceArgument(0, call(Timeouts.class, "realDeadline", argument(0)))));
    }

    public static void begin(long timeout, TimeUnit unit) {
        beginNanos(unit == null ? 0 : unit.toNanos(timeout));
    }

    public static void beginNanos(long nanos) {
        push(Kind.COUNTED, nanos);
    }

    public static void beginDelayQueue() {
        push(Kind.DELAY_QUEUE, 0);
    }

    public static void beginUntil(Date deadline) {
        begin(millisUntil(deadline), TimeUnit.MILLISECONDS);
    }

    /** Converts a deadline from log time, by which it may be long past in a replay. */
    public static Date realDeadline(Date deadline) {
        long millis = millisUntil(deadline);
        if (millis == 0) {
            return deadline;
        }
        // The real clock is rounded down, and the wait must take its whole length to count.
        long start = System.currentTimeMillis() + 1;
        return new Date(start + Math.min(millis, Long.MAX_VALUE - start));
    }

    /** Returns 0 unless the deadline is in the future of a command's clock. */
    private static long millisUntil(Date deadline) {
        Scope scope = Scopes.currentWith(Capability.ALL_WAITS);
        if (scope == null || deadline == null || Caller.find().isInfrastructure()) {
            return 0;
        }
        long now = scope.clock().peek();
        return Math.max(deadline.getTime(), now) - now;
    }

    private static void push(Kind kind, long nanos) {
        Wait parent = CURRENT.get();
        Scope scope = Scopes.currentWith(Capability.ALL_WAITS);
        if (scope == null && parent == null) {
            return;
        }
        // A thread that waits for a future may meanwhile run a task, which has its own scope.
        boolean isNested = parent != null && parent.scope() == scope && parent.kind() != Kind.DELAY_QUEUE;
        CURRENT.set(new Wait(parent, scope, scope == null || isNested ? Kind.IGNORED : kind, System.nanoTime(), nanos));
    }

    /** A wait has expired if it took its whole timeout. */
    public static void end() {
        Wait wait = CURRENT.get();
        if (wait == null) {
            return;
        }
        Wait parent = wait.parent();
        CURRENT.set(parent);
        boolean hasExpired = wait.nanos() > 0 && System.nanoTime() - wait.start() >= wait.nanos();
        if (wait.kind() != Kind.COUNTED || !hasExpired || Caller.find().isInfrastructure()) {
            return;
        }
        if (parent != null && parent.kind() == Kind.DELAY_QUEUE) {
            wait.scope().clock().addDelay(wait.nanos());
        } else {
            wait.scope().clock().addWait(wait.nanos());
        }
    }
}
