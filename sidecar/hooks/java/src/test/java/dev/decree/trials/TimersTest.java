package dev.decree.trials;

import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Replicas.second;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import java.util.Date;
import java.util.Timer;
import java.util.TimerTask;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class TimersTest {
    private static volatile Timer timer;

    @ParameterizedTest
    @ValueSource(ints = {4, 5})
    void aReadGetsNoValuesOfTheCommandThatCreatedTheTimer(int generator) throws Exception {
        assertLogTime(first().commandOfGenerator(generator, TimersTest::onNewTimer));
        assertLogTime(second().commandOfGenerator(generator, TimersTest::onNewTimer));
        String read = first().read(TimersTest::onTimer);
        assertRealTime(read);
        String stored = second().commandOfGenerator(generator, TimersTest::onTimer);
        assertNotEquals(read.split(" ")[1], stored.split(" ")[1]);
    }

    @Test
    void aTaskHasTheSameValuesWhoeverCreatedTheTimer() throws Exception {
        first().read(TimersTest::onNewTimer);
        second().command(9, TimersTest::onNewTimer);
        assertLogTime(assertDeterministic(TimersTest::onTimer));
    }

    @Test
    void aTaskSeesItsDueTimeUnlessItIsPeriodic() throws Exception {
        first().command(TimersTest::onNewTimer);
        String delayed = first().command(() -> values(task -> timer.schedule(task, 300)));
        String dated = first().command(() -> values(task -> timer.schedule(task, new Date(Replica.LOG_TIME + 300))));
        assertEquals(Replica.LOG_TIME + 300, Long.parseLong(delayed.split(" ")[0]));
        assertEquals(Replica.LOG_TIME + 300, Long.parseLong(dated.split(" ")[0]));
        assertRealTime(first().command(() -> values(task -> timer.schedule(task, 0, 1_000))));
    }

    /** These values are a stored format. They derive from the names of this class and its methods. */
    @Test
    void eachGeneratorMatchesItsVector() throws Exception {
        assertEquals(
                "1000000000000 66b8b8e3-0ff3-484a-9792-f33e2f119a2a",
                first().commandOfGenerator(4, TimersTest::onNewTimer));
        assertEquals(
                "1000000000000 ebc5bc75-8cab-4330-85fa-fdcd1aefeaee",
                first().commandOfGenerator(5, TimersTest::onNewTimer));
    }

    private static String onNewTimer() throws Exception {
        timer = new Timer(true);
        return onTimer();
    }

    private static String onTimer() throws Exception {
        return values(task -> timer.schedule(task, 0));
    }

    private static String values(Consumer<TimerTask> schedule) throws Exception {
        CompletableFuture<String> result = new CompletableFuture<>();
        schedule.accept(new TimerTask() {
            @Override
            public void run() {
                cancel();
                result.complete(Programs.values());
            }
        });
        return Programs.await(result);
    }
}
