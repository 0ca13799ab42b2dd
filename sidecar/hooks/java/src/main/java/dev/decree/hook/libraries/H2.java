package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.jdk.SecureGenerators;
import java.util.List;

/**
 * H2's {@code RANDOM_UUID} and {@code SECURE_RAND}.
 *
 * <p>At their first use, H2 seeds a {@code SHA1PRNG} with random bytes, and waits up to 400 ms for those. The generator
 * must not count as explicitly seeded, and the wait must not advance the command's clock.
 */
public final class H2 {
    private H2() {}

    public static List<Rule> rules() {
        return List.of(rule(
                "org/h2/util/MathUtils",
                "getSecureRandom()",
                SUSPENDED,
                replaceResult(call(SecureGenerators.class, "forgetSeed"))));
    }
}
