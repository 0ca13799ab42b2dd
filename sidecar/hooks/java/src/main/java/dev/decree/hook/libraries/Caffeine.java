package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.optionalRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.MonotonicTime;
import java.util.List;

/**
 * Makes Caffeine's cleanup follow the log. It runs in the background, where the clock is real, and would remove a
 * replayed command's entry at once. A lookup checks the entry's expiry itself, so a late cleanup hides nothing.
 */
public final class Caffeine {
    private Caffeine() {}

    public static List<Rule> rules() {
        return List.of(optionalRule(
                "com/github/benmanes/caffeine/cache/BoundedLocalCache",
                "expireAfterAccessEntries(long) | expireAfterWriteEntries(long) | expireVariableEntries(long)",
                replaceArgument(0, call(MonotonicTime.class, "passedByCommands", argument(0)))));
    }
}
