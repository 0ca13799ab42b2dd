package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import java.net.http.HttpResponse;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** One command adds stages to a future, and another one completes it a minute later. */
class LateStagesTest {
    private static final long LATER = LOG_TIME + 60_000;
    private static final Semaphore WAITING = new Semaphore(0);

    private static volatile CompletableFuture<Long> approval;
    private static volatile Future<Long> approvedAt;

    static Stream<Scenario> requests() {
        return Stream.of(
                () -> keep(newApproval().thenApply(LateStagesTest::now)),
                () -> keep(newApproval().thenApplyAsync(LateStagesTest::now).thenApplyAsync(LateStagesTest::now)),
                () -> keep(newApproval()
                        .thenCompose(value -> CompletableFuture.supplyAsync(() -> value))
                        .thenApply(LateStagesTest::now)));
    }

    @ParameterizedTest
    @MethodSource("requests")
    void aStageHasTheTimeOfTheCommandThatCompletesItsSource(Scenario request) throws Exception {
        assertEquals(LATER, approvalTime(5, request));
    }

    @ParameterizedTest
    @MethodSource("requests")
    void inGenerator4AStageKeepsItsOwnCommandsTime(Scenario request) throws Exception {
        assertEquals(LOG_TIME, approvalTime(4, request));
    }

    @Test
    void aCommandThatIsStillRunningKeepsItsTime() throws Exception {
        Scenario request = () -> {
            keep(newApproval().thenApply(LateStagesTest::now));
            WAITING.release();
            return await(approvedAt);
        };
        Future<HttpResponse<String>> response = first().send(request.path(), Replica.header(1, LOG_TIME));
        assertEquals("true", first().read(() -> WAITING.tryAcquire(Jvm.PATIENCE.toSeconds(), TimeUnit.SECONDS)));
        first().command(2, LATER, LateStagesTest::approve);
        assertEquals(String.valueOf(LOG_TIME), first().body(response));
    }

    private static long approvalTime(int generator, Scenario request) throws Exception {
        return Long.parseLong(first().commandsAMinuteApart(generator, request, LateStagesTest::approve));
    }

    private static CompletableFuture<Long> newApproval() {
        approval = new CompletableFuture<>();
        return approval;
    }

    private static String keep(Future<Long> stage) {
        approvedAt = stage;
        return "";
    }

    private static Long now(Long ignored) {
        return System.currentTimeMillis();
    }

    private static long approve() throws Exception {
        approval.complete(0L);
        return await(approvedAt);
    }
}
