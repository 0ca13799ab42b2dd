package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Replicas.second;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.LongSupplier;
import org.junit.jupiter.api.Test;

class MonotonicClockTest {
    private static final Duration HOUR = Duration.ofHours(1);

    private static volatile long deadline;

    @Test
    void theTimeBetweenTwoCommandsIsThatOfTheLog() throws Exception {
        for (Replica replica : List.of(first(), second())) {
            replica.command(1, LOG_TIME, () -> setDeadline(Duration.ofSeconds(4)));
            assertEquals("2500000000", replica.command(2, LOG_TIME + 1_500, () -> remaining()));
            assertEquals(
                    "-1000000",
                    replica.command(
                            3, LOG_TIME + 4_001, () -> deadline - ((LongSupplier) System::nanoTime).getAsLong()));
        }
    }

    @Test
    void aReadCanCompareItsRealClockWithACommandsDeadline() throws Exception {
        Scenario isValid =
                () -> remaining() > 0 && remaining() < HOUR.multipliedBy(2).toNanos();
        first().command(1, System.currentTimeMillis(), () -> setDeadline(HOUR));
        assertEquals("true", first().read(isValid));
        first().command(1, System.currentTimeMillis() - 2 * HOUR.toMillis(), () -> setDeadline(HOUR));
        assertEquals("true", first().read(() -> remaining() < 0));
    }

    @Test
    void aReadAndAnEarlierGeneratorKeepTheRealClock() throws Exception {
        Scenario isReal = () -> {
            long before = Programs.realNanoTime();
            long now = System.nanoTime();
            return before <= now && now <= Programs.realNanoTime();
        };
        assertEquals("false", first().command(isReal));
        assertEquals("true", first().read(isReal));
        assertEquals("true", first().commandOfGenerator(4, isReal));
    }

    @Test
    void aCommandsDeadlineEndsAWaitOnTheRealClock() throws Exception {
        assertEquals("0", first().command(() -> {
            setDeadline(Duration.ofMillis(300));
            Lock lock = new ReentrantLock();
            Condition never = lock.newCondition();
            lock.lock();
            while (remaining() > 0) {
                never.awaitNanos(remaining());
            }
            return remaining();
        }));
    }

    @Test
    void aTimerOnTheRealClockRunsAtACommandsDeadline() throws Exception {
        assertEquals("0", first().command(() -> {
            setDeadline(Duration.ofMillis(300));
            ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
            Future<Long> result = timer.schedule(MonotonicClockTest::remaining, remaining(), NANOSECONDS);
            timer.shutdown();
            return await(result);
        }));
    }

    @Test
    void aReadWaitsForADeadlineThatACommandComputed() throws Exception {
        first().command(1, System.currentTimeMillis(), () -> setDeadline(Duration.ofMillis(100)));
        assertEquals("true", first().read(() -> {
            new CountDownLatch(1).await(remaining(), NANOSECONDS);
            return remaining() <= 0;
        }));
    }

    @Test
    void aCommandWaitsForADeadlineThatAReadComputed() throws Exception {
        first().read(() -> setDeadline(Duration.ofMillis(400)));
        assertEquals("true", first().command(1, System.currentTimeMillis(), () -> {
            MILLISECONDS.sleep(Math.max(300, NANOSECONDS.toMillis(remaining()) + 1));
            return remaining() <= 0;
        }));
    }

    @Test
    void aBusyLoopEndsAndLeavesTheWallClockAlone() throws Exception {
        assertEquals(String.valueOf(LOG_TIME), first().command(() -> {
            setDeadline(Duration.ofMillis(500));
            while (remaining() > 0) {
                Thread.onSpinWait();
            }
            return System.currentTimeMillis();
        }));
    }

    private static long setDeadline(Duration timeout) {
        deadline = System.nanoTime() + timeout.toNanos();
        return deadline;
    }

    private static long remaining() {
        return deadline - System.nanoTime();
    }
}
