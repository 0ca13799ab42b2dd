package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Nonces;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.security.SecureRandom;
import java.util.List;

/**
 * Makes {@code SecureRandom}, and with it {@code UUID.randomUUID}, draw from the command's entropy.
 *
 * <p>A {@code SHA1PRNG} that is seeded before its first use is left alone, because programs derive keys that way. For
 * the other algorithms a seed only adds to the operating system's entropy.
 */
public final class SecureGenerators {
    private static final String SECURE_RANDOM = "java/security/SecureRandom";

    /** Whether a generator is reproducible. For a {@code SHA1PRNG}, its first seed or draw decides that. */
    private static final WeakIdentityMap<Boolean> IS_SEEDED = new WeakIdentityMap<>();

    private SecureGenerators() {}

    public static List<Rule> rules() {
        return List.of(
                rule(
                        SECURE_RANDOM,
                        "<init>(byte[]) | setSeed(byte[])",
                        after(call(SecureGenerators.class, "onSeed", THIS))),
                rule(SECURE_RANDOM, "nextBytes(..)", after(call(SecureGenerators.class, "onDraw", THIS, argument(0)))),
                rule(SECURE_RANDOM, "generateSeed(int)", replaceResult(call(SecureGenerators.class, "overwrite"))));
    }

    public static void onSeed(SecureRandom generator) {
        if (canBeSeeded(generator)) {
            IS_SEEDED.getOrPut(generator, true);
        }
    }

    /** Treats a generator as unseeded from now on, and returns it. */
    public static SecureRandom forgetSeed(SecureRandom generator) {
        IS_SEEDED.put(generator, false);
        return generator;
    }

    public static void onDraw(SecureRandom generator, byte[] bytes) {
        if (!canBeSeeded(generator) || !IS_SEEDED.getOrPut(generator, false)) {
            overwrite(bytes);
        }
    }

    /** Replaces real random bytes with the next ones of the caller's stream, if it has one. A signer has none. */
    public static byte[] overwrite(byte[] bytes) {
        Scope scope = Scopes.current();
        if (scope != null) {
            Caller caller = Caller.find();
            Nonces.warnOfDraw();
            if (!caller.isInfrastructure() && !Nonces.isSigning()) {
                scope.entropy().draw(caller.name(), bytes);
            }
        }
        return bytes;
    }

    static boolean isSeeded(SecureRandom generator) {
        return Boolean.TRUE.equals(IS_SEEDED.get(generator));
    }

    private static boolean canBeSeeded(SecureRandom generator) {
        return "SHA1PRNG".equalsIgnoreCase(generator.getAlgorithm());
    }
}
