package dev.decree.trials.support;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;

/** The {@link ScenarioServer}s that all tests share. They end with the tests' JVM. */
public final class Replicas {
    private static Replica first;
    private static Replica second;
    private static Replica reporting;

    private Replicas() {}

    public static synchronized Replica first() throws Exception {
        if (first == null) {
            first = Replica.of(ScenarioServer.class);
        }
        return first;
    }

    /** This one has other identity hash codes than the first, as a replica with another history would. */
    public static synchronized Replica second() throws Exception {
        if (second == null) {
            second = Replica.of(ScenarioServer.class, "-XX:+UnlockExperimentalVMOptions", "-XX:hashCode=3");
        }
        return second;
    }

    /** Returns one that has not reported nearly as many direct calls as the hook can. */
    public static synchronized Replica withRoomForReports() throws Exception {
        if (reporting != null && reporting.directCallCount() > 25) {
            reporting.close();
            reporting = null;
        }
        if (reporting == null) {
            reporting = Replica.of(ScenarioServer.class);
        }
        return reporting;
    }

    /**
     * Asserts that a command has one result in both replicas, and that another command's differs. Returns the former.
     */
    public static String assertDeterministic(Scenario scenario) throws Exception {
        String result = first().command(1, scenario);
        assertNotEquals(result, second().command(2, scenario), "another command");
        assertEquals(result, second().command(1, scenario), "another replica");
        assertEquals(result, first().command(1, scenario), "a second delivery");
        return result;
    }

    /** Asserts that text begins with a time in milliseconds from the real clock. */
    public static void assertRealTime(String text) {
        long aDayLater = Replica.LOG_TIME + Duration.ofDays(1).toMillis();
        assertTrue(Long.parseLong(text.split(" ")[0]) > aDayLater, text);
    }

    /** Asserts that text begins with the log time in milliseconds. */
    public static void assertLogTime(String text) {
        assertEquals(String.valueOf(Replica.LOG_TIME), text.split(" ")[0], text);
    }
}
