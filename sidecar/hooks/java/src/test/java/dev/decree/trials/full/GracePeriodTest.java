package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** It takes the ten seconds of the grace period. */
class GracePeriodTest {
    private static final CountDownLatch RESPONDED = new CountDownLatch(1);
    private static final CompletableFuture<Boolean> KEPT_LOG_TIME = new CompletableFuture<>();
    private static final CompletableFuture<Long> FIRST_OTHER_TIME = new CompletableFuture<>();

    @Test
    void aThreadKeepsTheCommandsClockAfterTheResponseButNotForever() throws Exception {
        Replica replica = Replicas.first();
        replica.command(() -> {
            new Thread(new FutureTask<>(GracePeriodTest::watchClock)).start();
            return "started";
        });
        assertEquals("true", replica.read(() -> {
            RESPONDED.countDown();
            return Programs.await(KEPT_LOG_TIME);
        }));
        Replicas.assertRealTime(replica.read(() -> Programs.await(FIRST_OTHER_TIME)));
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
