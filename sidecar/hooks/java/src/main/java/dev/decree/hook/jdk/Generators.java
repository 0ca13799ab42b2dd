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

import dev.decree.hook.bytecode.Call;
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
    private static final String THREAD_LOCAL_RANDOM = "java/util/concurrent/ThreadLocalRandom";

    /**
     * A field of {@code Random} that holds a spare Gaussian value. An unseeded generator needs no spare, so the hook
     * keeps its mark there. Unlike an entry in a map, the mark is serialized into a snapshot with the generator.
     */
    private static final String MARK_FIELD = "nextNextGaussian";

    private static final double UNSEEDED_MARK = Double.MAX_VALUE;

    /** Where the algorithms of {@code java.util.random} are in JDK 17 and 21, and where in JDK 25. */
    private static final List<String> ALGORITHM_PACKAGES = List.of("jdk/random/", "jdk/internal/random/");
    /** The algorithms that produce 64 bits at a time. */
    private static final List<String> LONG_ALGORITHMS = List.of(
            "L64X128MixRandom",
            "L64X128StarStarRandom",
            "L64X256MixRandom",
            "L64X1024MixRandom",
            "L128X128MixRandom",
            "L128X256MixRandom",
            "L128X1024MixRandom",
            "Xoroshiro128PlusPlus",
            "Xoshiro256PlusPlus");

    /** The unseeded generators other than {@code Random}. */
    private static final WeakIdentityMap<Boolean> UNSEEDED = new WeakIdentityMap<>();

    private Generators() {}

    public static List<Rule> rules() {
        Operand mark = field(MARK_FIELD);
        Call isUnseeded = call(Generators.class, "isUnseeded", THIS, mark);
        List<Rule> rules = new ArrayList<>(List.of(
                rule(RANDOM, "<init>()", assignField(MARK_FIELD, call(Generators.class, "unseededMark"))),
                rule(RANDOM, "setSeed(long)", assignField(MARK_FIELD, call(Generators.class, "seededMark"))),
                rule(RANDOM, "next(int)", replaceResult(call(Generators.class, "nextBits", argument(0), mark))),
                rule(RANDOM, "nextGaussian()", returnIf(isUnseeded, call(Generators.class, "nextGaussian", THIS))),
                rule(THREAD_LOCAL_RANDOM, "nextSeed()", replaceResult(call(Generators.class, "draw")))));
        rules.addAll(rulesFor("java/util/SplittableRandom", "nextSeed()", "nextLong"));
        for (String packageName : ALGORITHM_PACKAGES) {
            rules.addAll(rulesFor(packageName.concat("L32X64MixRandom"), "nextInt()", "nextInt"));
            for (String algorithm : LONG_ALGORITHMS) {
                rules.addAll(rulesFor(packageName.concat(algorithm), "nextLong()", "nextLong"));
            }
        }
        return rules;
    }

    /** Returns the rules for a generator that derives all its values from one method, {@code source}. */
    private static List<Rule> rulesFor(String generator, String source, String replacement) {
        return List.of(
                rule(generator, "<init>()", after(call(Generators.class, "registerUnseeded", THIS))),
                rule(generator, source, replaceResult(call(Generators.class, replacement, THIS))));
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
