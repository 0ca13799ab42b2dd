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
import dev.decree.hook.bytecode.StaticCallEdit;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.io.IOException;
import java.nio.channels.Selector;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Advances a command's clock by the nominal length of each sleep and each timeout that expires, so that a loop which
 * waits for a deadline ends. From generator 5 on, {@link Timeouts} counts the timeouts.
 */
public final class Waits {
    private static final String CONCURRENT = "java/util/concurrent/";

    private record Wait(long start, long nanos) {}

    /** The timed wait in the JDK that a command's thread is in, before generator 5. */
    private static final ThreadLocal<Wait> CURRENT = new ThreadLocal<>();

    private static final ClassValue<Boolean> INHERITS_SLEEP = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            try {
                return Thread.class.isAssignableFrom(type)
                        && type.getMethod("sleep", long.class).getDeclaringClass() == Thread.class;
            } catch (NoSuchMethodException | LinkageError error) {
                // Another method of the class refers to a library that is absent.
                return false;
            }
        }
    };

    private Waits() {}

    /** Some of these methods are native, so the hook redirects their callers. */
    public static List<Edit> applicationEdits() {
        return List.of(
                Redirect.staticMethod("java/lang/Thread", "sleep", Waits.class, "sleep"),
                Redirect.staticMethod(CONCURRENT + "locks/LockSupport", "parkNanos", Waits.class, "parkNanos"),
                Redirect.instanceMethod("java/lang/Object", "wait", Waits.class, "waitOn"),
                Redirect.instanceMethod("java/nio/channels/Selector", "select", Waits.class, "select"),
                new StaticCallEdit("java/lang/Thread", "sleep", call(Waits.class, "afterSleepOf")));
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

    /** Counts a call such as {@code sleep(100)} in a subclass of {@code Thread}. */
    public static void afterSleepOf(long millis, Class<?> type) {
        if (Scopes.has(Capability.ALL_WAITS) && INHERITS_SLEEP.get(type)) {
            advance(TimeUnit.MILLISECONDS.toNanos(millis));
        }
    }

    public static void parkNanos(Object blocker, long nanos) {
        Timeouts.beginNanos(nanos);
        LockSupport.parkNanos(blocker, nanos);
        Timeouts.end();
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

    public static void waitOn(Object monitor, long millis, int nanos) throws InterruptedException {
        Timeouts.beginNanos(TimeUnit.MILLISECONDS.toNanos(millis) + nanos);
        try {
            monitor.wait(millis, nanos);
        } finally {
            Timeouts.end();
        }
    }

    public static int select(Selector selector, long millis) throws IOException {
        Timeouts.begin(millis, TimeUnit.MILLISECONDS);
        try {
            return selector.select(millis);
        } finally {
            Timeouts.end();
        }
    }

    public static void beginMillis(long millis) {
        begin(millis, TimeUnit.MILLISECONDS);
    }

    public static void begin(long timeout, TimeUnit unit) {
        Timeouts.begin(timeout, unit);
        Scope scope = Scopes.current();
        if (timeout > 0 && unit != null && scope != null && !scope.command().has(Capability.ALL_WAITS)) {
            CURRENT.set(new Wait(System.nanoTime(), unit.toNanos(timeout)));
        }
    }

    /** A wait has expired if it took its whole timeout. */
    public static void end() {
        Timeouts.end();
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
