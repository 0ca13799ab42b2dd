package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Rule.optionalRule;
import static dev.decree.hook.command.Scopes.SUSPENDED;

import dev.decree.hook.bytecode.Rule;
import java.util.List;

/**
 * Keeps Guava's {@code RateLimiter} on the real clock, although it shares its ticker with Guava's caches. One that was
 * created at start-up would make a replayed command sleep for as long as that command is old.
 */
public final class GuavaRateLimiter {
    private static final String STOPWATCH = "com/google/common/util/concurrent/RateLimiter$SleepingStopwatch";

    private GuavaRateLimiter() {}

    public static List<Rule> rules() {
        return List.of(
                optionalRule(STOPWATCH, "createFromSystemTimer()", SUSPENDED),
                optionalRule(STOPWATCH + "$1", "readMicros()", SUSPENDED));
    }
}
