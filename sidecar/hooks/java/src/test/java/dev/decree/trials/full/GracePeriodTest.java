package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.Gates;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import dev.decree.trials.support.Upstream;
import java.util.Timer;
import java.util.TimerTask;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Each test takes the ten seconds of the grace period. */
class GracePeriodTest {
    private static final CountDownLatch RESPONDED = new CountDownLatch(1);
    private static final CompletableFuture<Boolean> KEPT_LOG_TIME = new CompletableFuture<>();
    private static final CompletableFuture<Long> FIRST_OTHER_TIME = new CompletableFuture<>();

    @Test
    void aThreadKeepsTheCommandsClockAfterTheResponseButNotForever() throws Exception {
        Replica replica = Replicas.first();
        Scenario start = () -> {
            new Thread(new FutureTask<>(GracePeriodTest::watchClock)).start();
            return "started";
        };
        replica.body(replica.send(start.path(), Replica.header(1, Replica.LOG_TIME) + " - a thread 0"));
        assertEquals("true", replica.read(() -> {
            RESPONDED.countDown();
            return Programs.await(KEPT_LOG_TIME);
        }));
        Replicas.assertRealTime(replica.read(() -> Programs.await(FIRST_OTHER_TIME)));
    }

    @Test
    void aHandlerOutlastsTheGracePeriodFromGenerator6On() throws Exception {
        Replica replica = Replicas.first();
        for (int generator : new int[] {5, 6}) {
            String header = Replica.header(generator, 7, Replica.LOG_TIME) + " - a " + generator + " 0";
            replica.body(replica.send("/call/" + generator, header));
        }
        Thread.sleep(15_000);
        assertEquals("none", replica.read(() -> resume("/5")).split(" ")[0]);
        String result = replica.read(() -> resume("/6"));
        assertTrue(result.startsWith("7 " + Replica.LOG_TIME + " "), result);
    }

    @Test
    void lateWorkHasRealValuesButKeepsItsMarkFromGenerator8On() throws Exception {
        Replica replica = Replicas.first();
        Scenario start = () -> {
            String gate = "/late" + ScenarioServer.parameter("generator");
            new Thread(new FutureTask<>(() -> callLate(gate))).start();
            return "";
        };
        for (int generator : new int[] {7, 8}) {
            replica.body(replica.send(replica.request(start.path(), Replica.header(generator, 7, Replica.LOG_TIME))
                    .header("generator", String.valueOf(generator))));
        }
        for (String[] call : replica.read(() -> Programs.await(Gates.opening("/late8")))
                .lines()
                .map(line -> line.split(" "))
                .toList()) {
            assertEquals("7", call[0]);
            Replicas.assertRealTime(call[1]);
        }
        assertEquals(
                "none",
                replica.read(() -> Programs.await(Gates.opening("/late7"))).split(" ")[0]);
    }

    /** Calls from the thread, a task and a timer, once the thread has lost the command's clock. */
    private static boolean callLate(String gate) throws Exception {
        awaitRealTime();
        Callable<String> call = () -> Upstream.withValues(Upstream.call());
        FutureTask<String> timed = new FutureTask<>(call);
        new Timer(true)
                .schedule(
                        new TimerTask() {
                            @Override
                            public void run() {
                                timed.run();
                            }
                        },
                        1);
        String task = Programs.await(ForkJoinPool.commonPool().submit(call));
        return Gates.opening(gate).complete(String.join("\n", call.call(), task, Programs.await(timed)));
    }

    private static String resume(String gate) throws Exception {
        Gates.open(gate);
        return Programs.await(Gates.opening(gate + "-result"));
    }

    private static boolean watchClock() throws InterruptedException {
        RESPONDED.await(1, TimeUnit.MINUTES);
        KEPT_LOG_TIME.complete(System.currentTimeMillis() == Replica.LOG_TIME);
        awaitRealTime();
        return FIRST_OTHER_TIME.complete(System.currentTimeMillis());
    }

    private static void awaitRealTime() throws InterruptedException {
        long limit = Replica.LOG_TIME + Jvm.PATIENCE.toMillis();
        while (System.currentTimeMillis() < limit) {
            Thread.sleep(300);
        }
    }
}
