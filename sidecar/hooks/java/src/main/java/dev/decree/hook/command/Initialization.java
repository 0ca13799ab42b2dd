package dev.decree.hook.command;

import java.nio.charset.StandardCharsets;

/**
 * The fixed entropy of start-up and of static initializers, which makes a model's initial weights equal in every
 * replica. In an older log it is public knowledge, so {@code SecureRandom} never uses it.
 */
public final class Initialization {
    private static volatile Entropy startup = new Initialization("").entropy();
    private static volatile Thread mainThread;
    private static volatile boolean hasReceivedRequest;

    private final String className;
    private Entropy entropy;

    Initialization(String className) {
        this.className = className;
    }

    /** Records the thread that is about to run the application's {@code main}. */
    public static void beginStartup() {
        mainThread = Thread.currentThread();
    }

    /**
     * Records that a request has arrived. A handler must not draw from the fixed sequence, so only the main thread
     * keeps it. That thread may still be initializing, while the health check fails.
     */
    public static void onRequest() {
        if (!hasReceivedRequest) {
            hasReceivedRequest = true;
        }
    }

    /** Records the sidecar's probe or a command. It sends those only after the health check has passed. */
    public static void endStartup() {
        if (startup != null) {
            startup = null;
        }
    }

    static Entropy startupEntropy() {
        return hasReceivedRequest && Thread.currentThread() != mainThread ? null : startup;
    }

    Entropy entropy() {
        if (entropy == null) {
            entropy = new Entropy("initialization/".concat(className).getBytes(StandardCharsets.UTF_8), true);
        }
        return entropy;
    }
}
