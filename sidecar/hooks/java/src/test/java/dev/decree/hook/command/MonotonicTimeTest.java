package dev.decree.hook.command;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class MonotonicTimeTest {
    @ParameterizedTest
    @CsvSource({"0, 0, 10", "-5, 0, 10", "3600, 599, 3610", "3600, 600, 10"})
    void aCleanupLagsLikeTheLatestCommandUntilTheLogIsIdle(long age, long idle, long expected) {
        MonotonicTime.Arrival arrival = new MonotonicTime.Arrival(0, -SECONDS.toNanos(age));
        assertEquals(SECONDS.toNanos(expected), arrival.lagAt(SECONDS.toNanos(idle)));
    }
}
