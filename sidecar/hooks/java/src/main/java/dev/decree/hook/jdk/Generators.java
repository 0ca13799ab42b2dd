package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.assignField;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Operand;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Entropy;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;

/**
 * Makes the JDK's unseeded generators draw from the command's entropy, whenever they were created. A generator with an
 * explicit seed is left alone.
 */
public final class Generators {
    private static final String RANDOM = "java/util/Random";

    /**
     * A field of {@code Random} that holds a spare Gaussian value. An unseeded generator needs no spare, so the hook
     * keeps its mark there. Unlike an entry in a map, the mark is serialized into a snapshot with the generator.
     */
    private static final String MARK_FIELD = "nextNextGaussian";

    private static final double UNSEEDED_MARK = Double.MAX_VALUE;

    /** The generators of {@code java.util.random} that produce 64 bits at a time. JDK 22 moved their package. */
    private static final List<String> LONG_GENERATORS = List.of(
            "random/L64X128MixRandom",
            "random/L64X128StarStarRandom",
            "random/L64X256MixRandom",
            "random/L64X1024MixRandom",
            "random/L128X128MixRandom",
            "random/L128X256MixRandom",
            "random/L128X1024MixRandom",
            "random/Xoroshiro128PlusPlus",
            "random/Xoshiro256PlusPlus");

    /** The unseeded generators other than {@code Random}. */
    private static final WeakIdentityMap<Boolean> UNSEEDED = new WeakIdentityMap<>();

    private Generators() {}

    public static List<Rule> rules() {
        Operand mark = field(MARK_FIELD);
        List<Rule> rules = new ArrayList<>(List.of(
                rule(RANDOM, "<init>()", assignField(MARK_FIELD, call(Generators.class, "unseededMark"))),
                rule(RANDOM, "setSeed(long)", assignField(MARK_FIELD, call(Generators.class, "seededMark"))),
                rule(RANDOM, "next(int)", replaceResult(call(Generators.class, "nextBits", argument(0), mark))),
                rule(
                        RANDOM,
                        "nextGaussian()",
                        returnIf(
                                call(Generators.class, "isUnseeded", THIS, mark),
                                call(Generators.class, "nextGaussian", THIS))),
                rule(
                        "java/util/concurrent/ThreadLocalRandom",
                        "nextSeed()",
                        replaceResult(call(Generators.class, "draw")))));

        Advice register = after(call(Generators.class, "registerUnseeded", THIS));
        Advice nextLong = replaceResult(call(Generators.class, "nextLong", THIS));
        rules.add(rule("java/util/SplittableRandom", "<init>()", register));
        rules.add(rule("java/util/SplittableRandom", "nextSeed()", nextLong));
        rules.add(rule("random/L32X64MixRandom", "<init>()", register).optional());
        rules.add(rule("random/L32X64MixRandom", "nextInt()", replaceResult(call(Generators.class, "nextInt", THIS)))
                .optional());
        for (String generator : LONG_GENERATORS) {
            // Other libraries have classes of these names, with other constructors.
            rules.add(rule(generator, "<init>()", register).optional());
            rules.add(rule(generator, "nextLong()", nextLong).optional());
        }
        return rules;
    }

    public static double unseededMark() {
        return UNSEEDED_MARK;
    }

    public static double seededMark() {
        return 0;
    }

    public static void registerUnseeded(Object generator) {
        UNSEEDED.put(generator, true);
    }

    public static boolean isUnseeded(Random generator, double mark) {
        return mark == UNSEEDED_MARK || generator instanceof SecureRandom secure && !SecureGenerators.isSeeded(secure);
    }

    public static int nextBits(int real, int bits, double mark) {
        if (mark != UNSEEDED_MARK) {
            return real;
        }
        int unusedBits = Long.SIZE - bits;
        return (int) (draw((long) real << unusedBits) >>> unusedBits);
    }

    public static int nextInt(int real, Object generator) {
        return (int) nextLong(real, generator);
    }

    public static long nextLong(long real, Object generator) {
        return entropy() != null && UNSEEDED.get(generator) != null ? draw(real) : real;
    }

    /** Marsaglia's polar method, without the spare value that would pass from one request to the next. */
    public static double nextGaussian(Random generator) {
        while (true) {
            double x = 2 * generator.nextDouble() - 1;
            double y = 2 * generator.nextDouble() - 1;
            double square = x * x + y * y;
            if (square > 0 && square < 1) {
                return x * StrictMath.sqrt(-2 * StrictMath.log(square) / square);
            }
        }
    }

    /** Returns the next eight bytes of the caller's stream as a big-endian number, or {@code real} if it has none. */
    public static long draw(long real) {
        Entropy entropy = entropy();
        if (entropy == null) {
            return real;
        }
        Caller caller = Caller.find();
        if (caller.isInfrastructure()) {
            return real;
        }
        byte[] bytes = new byte[Long.BYTES];
        entropy.draw(caller.name(), bytes);
        return ByteBuffer.wrap(bytes).getLong();
    }

    private static Entropy entropy() {
        Scope scope = Scopes.current();
        return scope == null ? Scopes.initialEntropy() : scope.entropy();
    }
}
