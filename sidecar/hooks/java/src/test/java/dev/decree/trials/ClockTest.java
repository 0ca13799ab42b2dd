package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import java.time.Clock;
import java.time.Instant;
import java.time.InstantSource;
import java.time.ZonedDateTime;
import java.util.Calendar;
import java.util.Date;
import java.util.GregorianCalendar;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class ClockTest {
    static Stream<Scenario> readings() {
        return Stream.of(
                () -> System.currentTimeMillis(),
                () -> ((LongSupplier) System::currentTimeMillis).getAsLong(),
                () -> Instant.now().toEpochMilli(),
                () -> InstantSource.system().millis(),
                () -> Clock.systemUTC().millis(),
                () -> ZonedDateTime.now().toInstant().toEpochMilli(),
                () -> new Date().getTime(),
                () -> new GregorianCalendar().getTimeInMillis(),
                () -> Calendar.getInstance().getTimeInMillis());
    }

    @ParameterizedTest
    @MethodSource("readings")
    void onlyACommandSeesTheLogTime(Scenario reading) throws Exception {
        assertLogTime(first().command(reading));
        assertRealTime(first().read(reading));
    }

    @Test
    void aSnapshotLoadSeesItsLogTime() throws Exception {
        Scenario values = Programs::values;
        String header = "%s 4 load %d %064x".formatted(Replica.TOKEN, LOG_TIME, 1);
        assertLogTime(first().body(first().send(values.path(), header)));
    }

    @Test
    void theMonotonicClockStaysRealInGenerator4() throws Exception {
        Scenario nanos = () -> System.nanoTime();
        assertNotEquals(first().commandOfGenerator(4, nanos), first().commandOfGenerator(4, nanos));
    }

    @Test
    void aShortWaitLeavesTheClockAlone() throws Exception {
        assertLogTime(first().command(() -> {
            Thread.sleep(5);
            return System.currentTimeMillis();
        }));
    }

    static Stream<Scenario> waitsOf300Millis() {
        return Stream.of(
                () -> {
                    Thread.sleep(300);
                    return elapsed();
                },
                () -> {
                    TimeUnit.MILLISECONDS.sleep(300);
                    return elapsed();
                },
                () -> {
                    new CountDownLatch(1).await(300, TimeUnit.MILLISECONDS);
                    return elapsed();
                },
                () -> {
                    new LinkedBlockingQueue<>().poll(300, TimeUnit.MILLISECONDS);
                    return elapsed();
                },
                () -> {
                    Object monitor = new Object();
                    synchronized (monitor) {
                        monitor.wait(300);
                    }
                    return elapsed();
                },
                () -> {
                    ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
                    Future<Long> result = timer.schedule(ClockTest::elapsed, 300, TimeUnit.MILLISECONDS);
                    timer.shutdown();
                    return await(result);
                });
    }

    @ParameterizedTest
    @MethodSource("waitsOf300Millis")
    void aLongWaitAdvancesTheClockByItsNominalLength(Scenario wait) throws Exception {
        assertEquals("300", first().command(wait));
    }

    @Test
    void neitherATimeoutThatDoesNotExpireNorAnotherTasksSleepAdvancesTheClock() throws Exception {
        assertEquals("0", first().command(() -> {
            FutureTask<Void> sleeper = new FutureTask<>(() -> {
                Thread.sleep(300);
                return null;
            });
            new Thread(sleeper).start();
            await(sleeper);
            return elapsed();
        }));
    }

    @Test
    void aBusyLoopOnTheClockEnds() throws Exception {
        assertEquals("60001", first().commandOfGenerator(4, () -> spinFor(60_000)));
        assertEquals("500", first().commandOfGenerator(5, () -> spinFor(500)));
    }

    private static long spinFor(long millis) {
        while (elapsed() < millis) {
            Thread.onSpinWait();
        }
        return elapsed();
    }

    @Test
    void aStaticInitializerSeesTheRealClock() throws Exception {
        assertRealTime(first().command(() -> Lazy.LOADED_AT));
    }

    private static long elapsed() {
        return System.currentTimeMillis() - LOG_TIME;
    }

    private static final class Lazy {
        static final long LOADED_AT = System.currentTimeMillis();
    }
}
