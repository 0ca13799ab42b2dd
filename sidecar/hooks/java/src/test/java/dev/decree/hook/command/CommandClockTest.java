package dev.decree.hook.command;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class CommandClockTest {
    private final CommandClock clock = Scope.begin(5, "1", 0, new byte[0]).clock();

    @ParameterizedTest
    @CsvSource({"50, 40, 0", "50, 41, 2050", "250, 1, 0", "251, 1, 251", "1000, 2, 2000"})
    void shortWaitsCountOnlyOnceTheyExceedTwoSeconds(long millis, int times, long expected) {
        for (int i = 0; i < times; i++) {
            clock.addWait(TimeUnit.MILLISECONDS.toNanos(millis));
        }
        assertEquals(expected, clock.read());
    }

    @ParameterizedTest
    @CsvSource({"1, 100000", "load, 10000000"})
    void theClockStandsStillUntilItIsReadInABusyLoop(String position, int freeReads) {
        CommandClock busy = Scope.begin(4, position, 0, new byte[0]).clock();
        for (int i = 1; i < freeReads; i++) {
            busy.read();
        }
        assertEquals(List.of(0L, 1L, 2L), List.of(busy.read(), busy.read(), busy.read()));
    }

    @ParameterizedTest
    @CsvSource({"100999, 0", "101000, 1", "400000, 300"})
    void aThousandBusyReadsAddAMillisecondInGenerator5(int reads, long expected) {
        for (int i = 0; i < reads; i++) {
            clock.read();
        }
        assertEquals(expected, clock.peek());
    }

    @Test
    void aCopyStartsAtTheSameTimeAndThenRunsAlone() {
        clock.addWait(TimeUnit.SECONDS.toNanos(1));
        CommandClock copy = clock.copy();
        copy.addWait(TimeUnit.SECONDS.toNanos(1));
        assertEquals(List.of(1000L, 2000L), List.of(clock.read(), copy.read()));
    }
}
