package dev.decree.hook.support;

import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Reports the hook's problems to the sidecar and on standard error.
 *
 * <p>The sidecar reads the file {@code status/loaded} when its probe fails. It is empty while the hook works, and
 * otherwise has the first cause.
 */
public final class Status {
    private static final Set<String> WARNED = ConcurrentHashMap.newKeySet();

    private static File file;
    private static volatile boolean hasFailed;

    private Status() {}

    /** Tells the sidecar that a JVM has loaded the hook in {@code directory}. */
    public static synchronized void reportLoaded(File directory) {
        file = new File(directory, "status/loaded");
        write("");
    }

    /** Records that the hook cannot keep its promises. It then refuses the probe and all commands. */
    public static synchronized void fail(String cause) {
        System.err.println("decree: error: " + cause);
        if (!hasFailed) {
            hasFailed = true;
            write(cause);
        }
    }

    /** Reports a problem that may be harmless. */
    public static void warn(String message) {
        System.err.println("decree: warning: ".concat(message));
    }

    /** Does the same, unless the process has already printed this message. */
    public static void warnOnce(String message) {
        if (WARNED.add(message)) {
            warn(message);
        }
    }

    /** Warns once of values that differ among replicas. A transformer may call this, so it links no {@code +}. */
    public static void warnUncovered(String subject) {
        warnOnce(String.join(
                "", "the hook does not cover ", subject, ". Replicas diverge if a command stores or returns them."));
    }

    /** Returns whether {@link #fail} was called. */
    public static boolean hasFailed() {
        return hasFailed;
    }

    private static void write(String text) {
        if (file == null) {
            return;
        }
        try (OutputStream output = new FileOutputStream(file)) {
            output.write(text.getBytes(StandardCharsets.UTF_8));
        } catch (IOException ignored) {
            // The file only improves the sidecar's message. Another user's process may own it.
        }
    }
}
