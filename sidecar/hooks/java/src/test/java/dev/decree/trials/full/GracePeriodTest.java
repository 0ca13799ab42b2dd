package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.Gates;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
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

    private static String resume(String gate) throws Exception {
        Gates.open(gate);
        return Programs.await(Gates.opening(gate + "-result"));
    }

    private static boolean watchClock() throws InterruptedException {
        RESPONDED.await(1, TimeUnit.MINUTES);
        KEPT_LOG_TIME.complete(System.currentTimeMillis() == Replica.LOG_TIME);
        long limit = Replica.LOG_TIME + Jvm.PATIENCE.toMillis();
        while (System.currentTimeMillis() < limit) {
            Thread.sleep(300);
        }
        return FIRST_OTHER_TIME.complete(System.currentTimeMillis());
    }
}
