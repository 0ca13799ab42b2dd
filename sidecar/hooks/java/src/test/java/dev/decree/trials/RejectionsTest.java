package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Scenario;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionHandler;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class RejectionsTest {
    private static final Runnable SHARED_TASK = () -> RejectionsTest.result.complete(Programs.values());

    private static volatile CompletableFuture<String> result;

    static Stream<Scenario> handlers() {
        return Stream.of(
                () -> execute(1, RejectionsTest::enqueue),
                () -> execute(1, new ThreadPoolExecutor.CallerRunsPolicy()),
                () -> execute(2, (task, pool) -> pool.execute(task)),
                () -> execute(1, (task, pool) -> {
                    LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(300));
                    pool.execute(task);
                }));
    }

    @ParameterizedTest
    @MethodSource("handlers")
    void aRejectedTaskHasTheValuesOfAnAcceptedOne(Scenario rejected) throws Exception {
        String accepted = first().command(() -> execute(0, RejectionsTest::enqueue));
        assertLogTime(accepted);
        assertEquals(accepted, first().command(rejected));
        assertRealTime(first().read(() -> execute(0, RejectionsTest::enqueue)));
    }

    @Test
    void generator4StillLosesTheScope() throws Exception {
        assertRealTime(first().commandOfGenerator(4, () -> execute(1, RejectionsTest::enqueue)));
    }

    private static void enqueue(Runnable task, ThreadPoolExecutor pool) {
        pool.getQueue().add(task);
    }

    private static String execute(int rejections, RejectedExecutionHandler handler) throws Exception {
        ThreadPoolExecutor pool = new ThreadPoolExecutor(1, 1, 0, TimeUnit.SECONDS, new FullQueue(rejections), handler);
        pool.prestartCoreThread();
        result = new CompletableFuture<>();
        pool.execute(SHARED_TASK);
        String values = await(result);
        pool.shutdown();
        return values;
    }

    /** Refuses its first few offers. */
    private static final class FullQueue extends LinkedBlockingQueue<Runnable> {
        private static final long serialVersionUID = 1;

        private int refusals;

        FullQueue(int refusals) {
            this.refusals = refusals;
        }

        @Override
        public boolean offer(Runnable task) {
            return refusals-- <= 0 && super.offer(task);
        }
    }
}
