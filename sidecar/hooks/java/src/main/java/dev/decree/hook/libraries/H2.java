package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Rule.optionalRule;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.jdk.SecureGenerators;
import java.util.List;

/**
 * H2's {@code RANDOM_UUID} and {@code SECURE_RAND}, and its write delay.
 *
 * <p>At their first use, H2 seeds a {@code SHA1PRNG} with random bytes, and waits up to 400 ms for those. The generator
 * must not count as explicitly seeded, and the wait must not advance the command's clock.
 *
 * <p>H2 writes a commit to its file up to 500 ms later, so a snapshot could lack an acknowledged command. From
 * generator 5 on, a command's commit is written at once. H2's background thread still compacts the file.
 */
public final class H2 {
    private H2() {}

    public static List<Rule> rules() {
        return List.of(
                rule(
                        "org/h2/util/MathUtils",
                        "getSecureRandom()",
                        SUSPENDED,
                        replaceResult(call(SecureGenerators.class, "forgetSeed"))),
                optionalRule(
                        "org/h2/mvstore/MVStore", "getAutoCommitDelay()", replaceResult(call(H2.class, "writeDelay"))));
    }

    public static int writeDelay(int configured) {
        return Scopes.has(Capability.IMMEDIATE_COMMITS) ? 0 : configured;
    }
}
