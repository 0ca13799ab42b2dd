package dev.decree.trials.full;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import java.util.concurrent.ExecutorService;
import org.jboss.threads.EnhancedQueueExecutor;
import org.junit.jupiter.api.Test;

/** The worker pool of Quarkus. */
class JbossThreadsTest {
    private static final ExecutorService POOL = new EnhancedQueueExecutor.Builder()
            .setCorePoolSize(1)
            .setMaximumPoolSize(1)
            .setRegisterMBean(false)
            .build();

    @Test
    void aReadGetsNoValuesOfTheCommandThatStartedTheWorker() throws Exception {
        Scenario work = () -> Programs.await(POOL.submit(Programs::values));
        Replicas.assertLogTime(Replicas.first().command(work));
        Replicas.assertRealTime(Replicas.first().read(work));
        Replicas.assertDeterministic(work);
    }
}
