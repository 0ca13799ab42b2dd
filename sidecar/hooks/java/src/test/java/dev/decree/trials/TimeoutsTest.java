package dev.decree.trials;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replicas.first;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import java.net.http.HttpResponse;
import java.nio.channels.Selector;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Date;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.DelayQueue;
import java.util.concurrent.Delayed;
import java.util.concurrent.Exchanger;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.Phaser;
import java.util.concurrent.PriorityBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import java.util.concurrent.locks.StampedLock;
import org.junit.jupiter.api.Test;

/** Each test runs its scenarios at the same time, because each of them really waits. */
class TimeoutsTest {
    private static final long WAIT = 300;

    private static final List<Scenario> SINCE_GENERATOR_5 = List.of(
            () -> timed(() -> new PriorityBlockingQueue<>().poll(WAIT, MILLISECONDS)),
            () -> timed(() -> new SynchronousQueue<>().poll(WAIT, MILLISECONDS)),
            () -> timed(() -> new SynchronousQueue<>().offer("", WAIT, MILLISECONDS)),
            () -> timed(() -> new LinkedTransferQueue<>().poll(WAIT, MILLISECONDS)),
            () -> timed(() -> new LinkedTransferQueue<>().tryTransfer("", WAIT, MILLISECONDS)),
            () -> timed(() -> new Exchanger<>().exchange("", WAIT, MILLISECONDS)),
            () -> timed(() -> new Phaser(1).awaitAdvanceInterruptibly(0, WAIT, MILLISECONDS)),
            () -> timed(() -> new Semaphore(0).tryAcquire(2, WAIT, MILLISECONDS)),
            () -> timed(() -> ForkJoinTask.adapt(() -> {}).get(WAIT, MILLISECONDS)),
            () -> timed(() -> upgrade(new ReentrantReadWriteLock())),
            () -> timed(() -> upgrade(new StampedLock().asReadWriteLock())),
            () -> timed(TimeoutsTest::awaitUntil),
            () -> timed(TimeoutsTest::select),
            () -> timed(TimeoutsTest::park),
            () -> timed(TimeoutsTest::timedWait),
            () -> timed(TimeoutsTest::waitWithNanos),
            () -> timed(Poller::nap));

    /** These wait in several methods that the hook knows, one within the other. */
    private static final List<Scenario> IN_ALL_GENERATORS = List.of(
            () -> timed(() -> new LinkedBlockingQueue<>().poll(WAIT, MILLISECONDS)),
            () -> timed(() -> new CountDownLatch(1).await(WAIT, MILLISECONDS)),
            () -> timed(OwnSleep::nap));

    @Test
    void anExpiredTimeoutAdvancesTheClockOnce() throws Exception {
        assertAllGive("300", 5, SINCE_GENERATOR_5);
        assertAllGive("300", 5, IN_ALL_GENERATORS);
    }

    @Test
    void generator4CountsOnlyTheWaitsThatItAlwaysHas() throws Exception {
        assertAllGive("0", 4, SINCE_GENERATOR_5);
        assertAllGive("300", 4, IN_ALL_GENERATORS);
    }

    @Test
    void aDelayQueueReturnsItsElementAtTheDueTime() throws Exception {
        assertAllGive("500", 5, List.of(() -> timed(dueIn(500)::take)));
        assertAllGive(
                "20",
                5,
                List.of(
                        () -> timed(dueIn(20)::take),
                        () -> timed(() -> dueIn(20).poll(1, TimeUnit.MINUTES))));
    }

    private static void assertAllGive(String expected, int generator, List<Scenario> scenarios) throws Exception {
        List<Future<HttpResponse<String>>> responses = new ArrayList<>();
        for (Scenario scenario : scenarios) {
            responses.add(first().send(scenario.path(), Replica.header(generator, 1, LOG_TIME)));
        }
        List<String> results = new ArrayList<>();
        for (Future<HttpResponse<String>> response : responses) {
            results.add(first().body(response));
        }
        assertEquals(Collections.nCopies(scenarios.size(), expected), results);
    }

    private static long timed(Callable<?> wait) throws Exception {
        try {
            wait.call();
        } catch (TimeoutException expected) {
            // Some methods report their timeout in this way.
        }
        return System.currentTimeMillis() - LOG_TIME;
    }

    private static boolean upgrade(ReadWriteLock lock) throws InterruptedException {
        lock.readLock().lock();
        return lock.writeLock().tryLock(WAIT, MILLISECONDS);
    }

    private static boolean awaitUntil() throws InterruptedException {
        Lock lock = new ReentrantLock();
        lock.lock();
        return lock.newCondition().awaitUntil(new Date(System.currentTimeMillis() + WAIT));
    }

    private static int select() throws Exception {
        try (Selector selector = Selector.open()) {
            return selector.select(WAIT);
        }
    }

    private static Object park() {
        // Uses up a permit that an earlier task of this thread may have left.
        LockSupport.parkNanos("", 1);
        LockSupport.parkNanos("", MILLISECONDS.toNanos(WAIT));
        return null;
    }

    private static Object timedWait() throws InterruptedException {
        Object monitor = new Object();
        synchronized (monitor) {
            MILLISECONDS.timedWait(monitor, WAIT);
        }
        return null;
    }

    private static Object waitWithNanos() throws InterruptedException {
        Object monitor = new Object();
        synchronized (monitor) {
            monitor.wait(WAIT, 1);
        }
        return null;
    }

    private static DelayQueue<Due> dueIn(long millis) {
        return new DelayQueue<>(List.of(new Due(System.currentTimeMillis() + millis)));
    }

    private record Due(long time) implements Delayed {
        @Override
        public long getDelay(TimeUnit unit) {
            return unit.convert(time - System.currentTimeMillis(), MILLISECONDS);
        }

        @Override
        public int compareTo(Delayed other) {
            return Long.compare(time, ((Due) other).time);
        }
    }

    private static class Worker extends Thread {}

    private static final class Poller extends Worker {
        static Object nap() throws InterruptedException {
            sleep(WAIT);
            return null;
        }
    }

    private static final class OwnSleep extends Thread {
        public static void sleep(long millis) throws InterruptedException {
            Thread.sleep(millis);
        }

        static Object nap() throws InterruptedException {
            sleep(WAIT);
            return null;
        }
    }
}
