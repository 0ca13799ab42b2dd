package dev.decree.trials.full;

import static com.google.common.util.concurrent.MoreExecutors.directExecutor;
import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Programs.values;
import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.common.util.concurrent.Futures;
import com.google.common.util.concurrent.ListenableFuture;
import com.google.common.util.concurrent.ListenableFutureTask;
import com.google.common.util.concurrent.SettableFuture;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;

class GuavaFuturesTest {
    private static final ExecutorService POOL = Executors.newFixedThreadPool(2);

    private static volatile SettableFuture<String> shared;
    private static volatile Future<String> result;

    @Test
    void aListenerHasTheSameValuesWhetherItRunsAtOnceOrLater() throws Exception {
        String atOnce = assertDeterministic(() -> addListeners(true));
        assertLogTime(atOnce);
        assertEquals(atOnce, first().command(() -> addListeners(false)));
    }

    private static String addListeners(boolean isComplete) throws Exception {
        SettableFuture<String> settable = SettableFuture.create();
        ListenableFutureTask<String> task = ListenableFutureTask.create(() -> "");
        Thread completer = new Thread(() -> {
            settable.set("");
            task.run();
        });
        if (isComplete) {
            runToEnd(completer);
        }
        List<ListenableFuture<String>> results = List.of(
                Futures.transform(settable, text -> values(), directExecutor()),
                Futures.transform(task, text -> values(), POOL),
                Futures.transformAsync(task, text -> Futures.submit(Programs::values, POOL), directExecutor()),
                Futures.whenAllSucceed(settable, task).call(Programs::values, POOL),
                Futures.whenAllComplete(settable, task)
                        .callAsync(() -> Futures.immediateFuture(values()), directExecutor()));
        if (!isComplete) {
            runToEnd(completer);
        }
        return String.join(" ", await(Futures.allAsList(results))) + await(POOL.submit(Programs::values)) + values();
    }

    private static void runToEnd(Thread thread) throws InterruptedException {
        thread.start();
        thread.join();
    }

    @Test
    void aReadsListenerGetsNoValuesOfTheCommandThatCompletesItsFuture() throws Exception {
        first().read(GuavaFuturesTest::listen);
        first().command(() -> shared.set(""));
        assertRealTime(first().read(() -> await(result)));
    }

    @Test
    void inGenerator4AListenerHasTheValuesOfWhateverRunsIt() throws Exception {
        String direct = first().commandOfGenerator(4, () -> values());
        first().read(GuavaFuturesTest::listen);
        first().commandOfGenerator(4, () -> shared.set(""));
        assertEquals(direct, first().read(() -> await(result)));
    }

    @Test
    void aListenerHasTheTimeOfTheCommandThatCompletesItsFuture() throws Exception {
        Scenario request = () -> {
            shared = SettableFuture.create();
            ListenableFuture<String> job =
                    Futures.transformAsync(shared, text -> Futures.submit(() -> text, POOL), POOL);
            result = Futures.transform(job, text -> values(), directExecutor());
            return "";
        };
        Scenario approve = () -> {
            shared.set("");
            return await(result);
        };
        String values = first().commandsAMinuteApart(5, request, approve);
        assertEquals(Replica.LOG_TIME + 60_000, Long.parseLong(values.split(" ")[0]));
    }

    @Test
    void aLongChainOfFuturesDoesNotOverflowTheStack() throws Exception {
        assertEquals("end", first().command(() -> {
            SettableFuture<String> head = SettableFuture.create();
            SettableFuture<String> tail = head;
            for (int i = 0; i < 20_000; i++) {
                SettableFuture<String> next = SettableFuture.create();
                tail.setFuture(next);
                tail = next;
            }
            tail.set("end");
            return await(head);
        }));
    }

    private static String listen() {
        shared = SettableFuture.create();
        result = Futures.transform(shared, text -> values(), directExecutor());
        return "";
    }
}
