package dev.decree.hook.command;

import java.nio.charset.StandardCharsets;

/**
 * The fixed entropy of start-up and of static initializers, which makes a model's initial weights equal in every
 * replica. It is public knowledge, so {@code SecureRandom} never uses it.
 */
public final class Initialization {
    private static volatile Entropy startup = new Initialization("").entropy();

    private final String className;
    private Entropy entropy;

    Initialization(String className) {
        this.className = className;
    }

    /** Records that the process has received a request, which ends its start-up. */
    public static void endStartup() {
        if (startup != null) {
            startup = null;
        }
    }

    static Entropy startupEntropy() {
        return startup;
    }

    Entropy entropy() {
        if (entropy == null) {
            entropy = new Entropy("initialization/".concat(className).getBytes(StandardCharsets.UTF_8));
        }
        return entropy;
    }
}
