package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.decree.trials.support.Replica;
import dev.decree.trials.support.ScenarioServer;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;

class StartupTest {
    /** The first two values of {@link SlowStarter#draw} in the fixed sequence, computed with Python's SHAKE256. */
    private static final String FIRST = "1991499337";

    private static final String SECOND = "-1692690396";

    @Test
    void theMainThreadKeepsTheFixedSequenceUntilTheProbe() throws Exception {
        try (Replica replica = Replica.of(SlowStarter.class)) {
            assertNotEquals(FIRST, replica.read(SlowStarter::draw));
            assertEquals(FIRST, replica.read(SlowStarter::drawInMainThread));
            assertEquals(204, replica.probe().statusCode());
            assertNotEquals(SECOND, replica.read(SlowStarter::drawInMainThread));
        }
    }

    /** Its main thread continues to work after the port has opened. */
    static final class SlowStarter {
        private static final BlockingQueue<Runnable> STEPS = new LinkedBlockingQueue<>();

        public static void main(String[] arguments) throws Exception {
            new Thread(new FutureTask<>(() -> {
                        ScenarioServer.main(arguments);
                        return null;
                    }))
                    .start();
            while (true) {
                STEPS.take().run();
            }
        }

        static int draw() {
            return ScenarioServer.RANDOM.nextInt();
        }

        static int drawInMainThread() throws Exception {
            FutureTask<Integer> step = new FutureTask<>(SlowStarter::draw);
            STEPS.add(step);
            return await(step);
        }
    }
}
