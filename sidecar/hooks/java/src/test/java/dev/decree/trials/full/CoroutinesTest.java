package dev.decree.trials.full;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Programs.values;
import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Function;
import kotlin.coroutines.Continuation;
import kotlin.coroutines.CoroutineContext;
import kotlin.coroutines.EmptyCoroutineContext;
import kotlin.coroutines.intrinsics.IntrinsicsKt;
import kotlin.coroutines.jvm.internal.ContinuationImpl;
import kotlinx.coroutines.BuildersKt;
import kotlinx.coroutines.CompletableDeferred;
import kotlinx.coroutines.CompletableDeferredKt;
import kotlinx.coroutines.CoroutineStart;
import kotlinx.coroutines.DelayKt;
import kotlinx.coroutines.Dispatchers;
import kotlinx.coroutines.ExecutorsKt;
import kotlinx.coroutines.GlobalScope;
import kotlinx.coroutines.Job;
import kotlinx.coroutines.future.FutureKt;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class CoroutinesTest {
    private static volatile CompletableDeferred<Object> gate;
    private static volatile Future<Object> waiting;

    @ParameterizedTest
    @ValueSource(ints = {4, 5})
    void aReadGetsNoValuesOfTheCommandThatStartedTheWorkers(int generator) throws Exception {
        try (Replica replica = Replica.of(ScenarioServer.class)) {
            assertLogTime(replica.commandOfGenerator(generator, CoroutinesTest::onWorker));
            assertRealTime(replica.read(CoroutinesTest::onWorker));
        }
    }

    @Test
    void aReadThatUsesADispatcherAsAnExecutorGetsRealValues() throws Exception {
        try (Replica replica = Replica.of(ScenarioServer.class)) {
            replica.command(CoroutinesTest::onWorker);
            assertRealTime(replica.read(() -> await(
                    CompletableFuture.supplyAsync(Programs::values, ExecutorsKt.asExecutor(Dispatchers.getIO())))));
        }
    }

    @Test
    void aCoroutineHasTheSameValuesWhoeverStartedTheWorkers() throws Exception {
        first().read(CoroutinesTest::onWorker);
        assertLogTime(assertDeterministic(CoroutinesTest::onWorker));
    }

    @Test
    void parallelCoroutinesHaveTheSameValuesInAnyOrder() throws Exception {
        assertEquals(first().command(() -> race(1, 100)), first().command(() -> race(100, 1)));
    }

    @Test
    void aCoroutineStaysInItsRequestWhenAnotherResumesIt() throws Exception {
        Scenario suspend = () -> {
            gate = CompletableDeferredKt.CompletableDeferred((Job) null);
            waiting = start(Dispatchers.getUnconfined(), gate::await);
            return "suspended";
        };
        Scenario resume = () -> {
            gate.complete("open");
            return await(waiting);
        };
        first().read(suspend);
        assertRealTime(first().command(resume));
        first().command(suspend);
        assertLogTime(first().read(resume));
    }

    @Test
    void aDelayAdvancesTheClockOnce() throws Exception {
        assertEquals(String.valueOf(Replica.LOG_TIME + 400), first().command(() -> {
            BuildersKt.runBlocking(
                    EmptyCoroutineContext.INSTANCE,
                    (scope, caller) -> valuesAfter(next -> DelayKt.delay(400, next), caller));
            return System.currentTimeMillis();
        }));
    }

    /** These values are a stored format. They derive from the name of this class. */
    @Test
    void eachGeneratorMatchesItsVector() throws Exception {
        Scenario child = () -> await(start(Dispatchers.getUnconfined(), next -> "ready"));
        assertEquals("1000000000000 c0e75f69-326d-468e-b348-5bbda5c9a166", first().commandOfGenerator(4, child));
        assertEquals("1000000000000 e5ab0adb-a770-4ae4-b80d-f31474472dc1", first().commandOfGenerator(5, child));
    }

    private static String onWorker() throws InterruptedException {
        return BuildersKt.runBlocking(Dispatchers.getIO(), (scope, caller) -> values());
    }

    private static String race(long firstDelay, long secondDelay) throws Exception {
        Future<Object> one = start(Dispatchers.getDefault(), next -> DelayKt.delay(firstDelay, next));
        Future<Object> other = start(Dispatchers.getDefault(), next -> DelayKt.delay(secondDelay, next));
        return await(one) + " " + await(other);
    }

    private static Future<Object> start(CoroutineContext context, Function<Continuation<Object>, Object> step) {
        return FutureKt.future(
                GlobalScope.INSTANCE, context, CoroutineStart.DEFAULT, (scope, caller) -> valuesAfter(step, caller));
    }

    /** Stands for the compiled form of {@code suspend fun valuesAfter() { step(); return values() }}. */
    private static Object valuesAfter(Function<Continuation<Object>, Object> step, Continuation<Object> caller) {
        Object result = step.apply(new ContinuationImpl(caller) {
            private static final long serialVersionUID = 1;

            @Override
            protected Object invokeSuspend(Object ignored) {
                return values();
            }
        });
        return result == IntrinsicsKt.getCOROUTINE_SUSPENDED() ? result : values();
    }
}
