package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.around;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Call;
import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Advances a command's clock by the nominal length of each sleep and each timeout that expires, so that a loop which
 * waits for a deadline ends.
 */
public final class Waits {
    private static final String CONCURRENT = "java/util/concurrent/";

    private record Wait(long start, long nanos) {}

    /** The timed wait in the JDK that a command's thread is in. */
    private static final ThreadLocal<Wait> CURRENT = new ThreadLocal<>();

    private Waits() {}

    /** Some of these methods are native, so the hook redirects their callers. */
    public static List<Edit> applicationEdits() {
        return List.of(
                Redirect.staticMethod("java/lang/Thread", "sleep", Waits.class, "sleep"),
                Redirect.staticMethod(CONCURRENT + "locks/LockSupport", "parkNanos", Waits.class, "parkNanos"),
                Redirect.instanceMethod("java/lang/Object", "wait", Waits.class, "waitOn"));
    }

    public static List<Rule> rules() {
        Call end = call(Waits.class, "end");
        Advice timed = around(call(Waits.class, "begin", argument(0), argument(1)), end);
        return List.of(
                rule(
                        CONCURRENT + "TimeUnit",
                        "sleep(long)",
                        around(call(Waits.class, "begin", argument(0), THIS), end)),
                rule("java/lang/Thread", "join(long)", around(call(Waits.class, "beginMillis", argument(0)), end)),
                rule(CONCURRENT + "ArrayBlockingQueue", "poll(long, TimeUnit)", timed),
                rule(CONCURRENT + "CompletableFuture", "get(long, TimeUnit)", timed),
                rule(CONCURRENT + "CountDownLatch", "await(long, TimeUnit)", timed),
                rule(CONCURRENT + "FutureTask", "get(long, TimeUnit)", timed),
                rule(CONCURRENT + "LinkedBlockingQueue", "poll(long, TimeUnit)", timed),
                rule(CONCURRENT + "Semaphore", "tryAcquire(long, TimeUnit)", timed),
                rule(CONCURRENT + "locks/AbstractQueuedSynchronizer$ConditionObject", "await(long, TimeUnit)", timed),
                rule(CONCURRENT + "locks/ReentrantLock", "tryLock(long, TimeUnit)", timed));
    }

    public static void sleep(long millis) throws InterruptedException {
        Thread.sleep(millis);
        advance(TimeUnit.MILLISECONDS.toNanos(millis));
    }

    public static void sleep(long millis, int nanos) throws InterruptedException {
        Thread.sleep(millis, nanos);
        advance(TimeUnit.MILLISECONDS.toNanos(millis) + nanos);
    }

    /** Stands for a method of JDK 19 and later. */
    public static void sleep(Duration duration) throws InterruptedException {
        long nanos = TimeUnit.NANOSECONDS.convert(duration);
        if (nanos >= 0) {
            sleep(nanos / 1_000_000, (int) (nanos % 1_000_000));
        }
    }

    public static void parkNanos(long nanos) {
        begin(nanos, TimeUnit.NANOSECONDS);
        LockSupport.parkNanos(nanos);
        end();
    }

    public static void waitOn(Object monitor, long millis) throws InterruptedException {
        beginMillis(millis);
        try {
            monitor.wait(millis);
        } finally {
            end();
        }
    }

    public static void beginMillis(long millis) {
        begin(millis, TimeUnit.MILLISECONDS);
    }

    public static void begin(long timeout, TimeUnit unit) {
        if (timeout > 0 && unit != null && Scopes.current() != null) {
            CURRENT.set(new Wait(System.nanoTime(), unit.toNanos(timeout)));
        }
    }

    /** A wait has expired if it took its whole timeout. */
    public static void end() {
        Wait wait = CURRENT.get();
        if (wait == null) {
            return;
        }
        CURRENT.set(null);
        if (System.nanoTime() - wait.start() >= wait.nanos() && !Caller.find().isInfrastructure()) {
            advance(wait.nanos());
        }
    }

    private static void advance(long nanos) {
        Scope scope = Scopes.current();
        if (scope != null) {
            scope.clock().addWait(nanos);
        }
    }
}
