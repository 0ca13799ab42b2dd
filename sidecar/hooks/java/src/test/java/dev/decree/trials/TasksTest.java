package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Programs.values;
import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Replicas.second;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.StringJoiner;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class TasksTest {
    private static final int TASKS = 8;
    private static final ExecutorService POOL = Executors.newFixedThreadPool(3);
    private static final ExecutorService FORK_JOIN = new ForkJoinPool(3);
    private static final ExecutorService SCHEDULED = Executors.newScheduledThreadPool(3);
    private static final ExecutorService CALLER_RUNS = new ThreadPoolExecutor(
            1, 1, 0, TimeUnit.SECONDS, new SynchronousQueue<>(), new ThreadPoolExecutor.CallerRunsPolicy());
    private static final LinkedBlockingQueue<String> RESULTS = new LinkedBlockingQueue<>();

    private static Future<String> warmUp;

    static Stream<Scenario> parallelWork() {
        return Stream.of(
                () -> executeAll(task -> new Thread(task).start()),
                () -> executeAll(POOL),
                () -> executeAll(FORK_JOIN),
                () -> executeAll(SCHEDULED),
                () -> executeAll(CALLER_RUNS),
                () -> submitAll(POOL),
                () -> submitAll(FORK_JOIN),
                () -> submitAll(SCHEDULED),
                () -> await(POOL.submit(() -> submitAll(FORK_JOIN))),
                () -> IntStream.range(0, 100)
                        .parallel()
                        .mapToObj(index -> values())
                        .collect(Collectors.joining(" ")),
                TasksTest::runStages);
    }

    @ParameterizedTest
    @MethodSource("parallelWork")
    void parallelWorkHasTheSameValuesInAnyOrder(Scenario work) throws Exception {
        String result = assertDeterministic(work);
        assertLogTime(result);
        assertRealTime(first().read(work));
    }

    @ParameterizedTest
    @MethodSource("parallelWork")
    void overlappingCommandsHaveTheValuesThatTheyHaveAlone(Scenario work) throws Exception {
        assertOverlapChangesNothing(work);
    }

    @Test
    void virtualThreadsHaveTheSameValuesInAnyOrder() throws Exception {
        assumeTrue(Integer.parseInt(first().read(() -> Runtime.version().feature())) >= 21);
        Scenario work = () -> {
            ExecutorService threads = (ExecutorService)
                    Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null);
            return await(threads.submit(() -> executeAll(threads) + submitAll(threads) + runStages() + values()));
        };
        assertLogTime(assertDeterministic(work));
        assertOverlapChangesNothing(work);
    }

    @Test
    void eachTaskHasItsOwnValues() throws Exception {
        String[] timesAndIds = first().command(() -> submitAll(POOL)).split(" ");
        assertEquals(1 + TASKS, new HashSet<>(List.of(timesAndIds)).size());
    }

    @Test
    void aStageHasTheSameValuesWhetherItRunsAtOnceOrLater() throws Exception {
        assertEquals(first().command(() -> addStages(true)), first().command(() -> addStages(false)));
    }

    private static String addStages(boolean isComplete) throws Exception {
        CompletableFuture<String> source = new CompletableFuture<>();
        if (isComplete) {
            source.complete("");
        }
        CompletableFuture<String> result = source.thenApply(text -> text + values())
                .thenApplyAsync(text -> text + values(), POOL)
                .thenCombine(
                        source.thenCompose(text -> CompletableFuture.supplyAsync(Programs::values)), String::concat)
                .handle((text, error) -> text + values());
        source.complete("");
        return await(result) + await(POOL.submit(Programs::values)) + values();
    }

    @Test
    void aTaskThatOnlyTheFirstCommandStartsShiftsNoValue() throws Exception {
        assertDeterministic(() -> {
            warmUpOnce();
            return await(POOL.submit(Programs::values));
        });
    }

    private static synchronized void warmUpOnce() {
        if (warmUp == null) {
            warmUp = POOL.submit(Programs::values);
        }
    }

    @Test
    void aPoolStillHoldsTheApplicationsOwnTask() throws Exception {
        assertEquals("true", first().command(() -> {
            ThreadPoolExecutor idle =
                    new ThreadPoolExecutor(0, 1, 0, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), task -> null);
            Runnable task = Programs::values;
            idle.execute(task);
            return idle.remove(task);
        }));
    }

    @Test
    void aPeriodicTaskIsNoPartOfTheCommandThatStartsIt() throws Exception {
        assertRealTime(first().command(() -> {
            ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
            timer.scheduleAtFixedRate(() -> RESULTS.add(values()), 0, 1, TimeUnit.DAYS);
            String result = RESULTS.poll(1, TimeUnit.MINUTES);
            timer.shutdown();
            return result;
        }));
    }

    private static void assertOverlapChangesNothing(Scenario work) throws Exception {
        List<Future<HttpResponse<String>>> commands = new ArrayList<>();
        for (int position = 0; position < TASKS; position++) {
            commands.add(first().send(work.path(), Replica.header(position, LOG_TIME + position)));
        }
        for (int position = 0; position < TASKS; position++) {
            assertEquals(second().command(position, LOG_TIME + position, work), first().body(commands.get(position)));
        }
    }

    private static String executeAll(Executor executor) throws Exception {
        List<Future<String>> results = new ArrayList<>();
        for (int i = 0; i < TASKS; i++) {
            CompletableFuture<String> result = new CompletableFuture<>();
            executor.execute(() -> result.complete(valuesAfterJitter()));
            results.add(result);
        }
        return join(results);
    }

    private static String submitAll(ExecutorService executor) throws Exception {
        List<Future<String>> results = new ArrayList<>();
        for (int i = 0; i < TASKS; i++) {
            results.add(executor.submit(TasksTest::valuesAfterJitter));
        }
        return join(results);
    }

    private static String runStages() throws Exception {
        List<Future<String>> results = new ArrayList<>();
        for (int i = 0; i < TASKS; i++) {
            results.add(CompletableFuture.supplyAsync(TasksTest::valuesAfterJitter)
                    .orTimeout(1, TimeUnit.MINUTES)
                    .thenApply(text -> text + values())
                    .thenApplyAsync(text -> text + values())
                    .thenCombine(
                            CompletableFuture.supplyAsync(UUID::randomUUID, POOL), (text, id) -> text + id + values()));
        }
        return join(results);
    }

    /** Lets tasks finish in a different order each time. */
    private static String valuesAfterJitter() {
        LockSupport.parkNanos(Math.floorMod(Programs.realNanoTime() * 7919, 2_000_000));
        return values();
    }

    private static String join(List<Future<String>> results) throws Exception {
        StringJoiner joined = new StringJoiner(" ");
        for (Future<String> result : results) {
            joined.add(await(result));
        }
        return joined.toString();
    }
}
