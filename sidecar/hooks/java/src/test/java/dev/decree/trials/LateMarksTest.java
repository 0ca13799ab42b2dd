package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.Upstream;
import java.util.Timer;
import java.util.TimerTask;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** Work that has a command's mark without its values. {@code GracePeriodTest} has the cases that take time. */
class LateMarksTest {
    private static final BlockingQueue<CompletableFuture<String>> JOBS = new LinkedBlockingQueue<>();
    private static final BlockingQueue<Object> POOL = new LinkedBlockingQueue<>();
    private static final BlockingQueue<Object> STORED = new LinkedBlockingQueue<>();
    private static final ExecutorService EXECUTOR = Executors.newSingleThreadExecutor();

    static Stream<Scenario> periodicTasks() {
        return Stream.of(
                () -> {
                    CompletableFuture<String> result = new CompletableFuture<>();
                    ScheduledExecutorService scheduler = Executors.newSingleThreadScheduledExecutor();
                    scheduler.scheduleAtFixedRate(() -> result.complete(call()), 0, 1, TimeUnit.HOURS);
                    return await(result.whenComplete((value, error) -> scheduler.shutdown()));
                },
                () -> {
                    CompletableFuture<String> result = new CompletableFuture<>();
                    TimerTask task = new TimerTask() {
                        @Override
                        public void run() {
                            cancel();
                            result.complete(call());
                        }
                    };
                    new Timer(true).schedule(task, 0, 1);
                    return await(result);
                });
    }

    @ParameterizedTest
    @MethodSource("periodicTasks")
    void aPeriodicTaskHasTheMarkFromGenerator8OnAndRealValues(Scenario periodic) throws Exception {
        String[] result = first().command(3, periodic).split(" ");
        assertEquals("3", result[0]);
        assertRealTime(result[1]);
        assertEquals("none", mark(first().commandOfGenerator(7, periodic)));
    }

    @Test
    void aSharedWorkerTakesTheMarkOfEachJob() throws Exception {
        Scenario start = () -> {
            new Thread(new FutureTask<>(LateMarksTest::work)).start();
            return "";
        };
        // The server reads the second request on a connection only after it has finished the first.
        first().commandsAMinuteApart(8, start, () -> "");
        Scenario submit = () -> {
            CompletableFuture<String> job = new CompletableFuture<>();
            JOBS.add(job);
            return await(job);
        };
        assertEquals("2", mark(first().command(2, submit)));
        assertEquals("none", mark(first().read(submit)));
        assertEquals("3", mark(first().command(3, submit)));
    }

    @Test
    void aHandlerKeepsItsMarkWhenItTakesAPooledObject() throws Exception {
        Scenario borrow = () -> {
            POOL.add(POOL.isEmpty() ? new Object() : POOL.take());
            return call();
        };
        first().command(1, borrow);
        assertEquals("none", mark(first().read(borrow)));
        assertEquals("2", mark(first().command(2, borrow)));
        assertEquals("3", mark(first().command(3, borrow)));
    }

    @Test
    void aCommandsThreadKeepsItsMarkAndValuesWhenItTakesWhatAnEarlierCommandHasStored() throws Exception {
        first().command(1, () -> STORED.add(new Object()));
        String result = first().command(2, () -> {
            FutureTask<String> work = new FutureTask<>(() -> {
                STORED.take();
                return call();
            });
            new Thread(work).start();
            return await(work);
        });
        assertEquals("2", mark(result));
        assertLogTime(result.substring("2 ".length()));
    }

    @Test
    void aPoolsThreadHasNoMarkOfItsOwn() throws Exception {
        Scenario submit = () -> await(EXECUTOR.submit(LateMarksTest::call));
        assertEquals("1", mark(first().command(1, submit)));
        assertEquals("none", mark(first().read(submit)));
    }

    private static Object work() throws InterruptedException {
        while (true) {
            CompletableFuture<String> job = JOBS.take();
            job.complete(call());
        }
    }

    private static String call() {
        return Upstream.withValues(Upstream.call());
    }

    private static String mark(String result) {
        return result.split(" ")[0];
    }
}
