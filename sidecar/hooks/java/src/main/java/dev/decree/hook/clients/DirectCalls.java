package dev.decree.hook.clients;

import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** Tells the sidecar which services commands reach past it, with one file {@code status/direct-HOST_PORT} for each. */
public final class DirectCalls {
    private static final int MAX_ADDRESSES = 32;
    private static final int MAX_HOST_LENGTH = 100;
    private static final long REWRITE_INTERVAL = TimeUnit.MINUTES.toNanos(1);

    private static DirectCalls instance;

    private final File directory;
    /** The {@code nanoTime} at which each file was last written. */
    private final Map<String, Long> written = new HashMap<>();

    DirectCalls(File directory) {
        this.directory = directory;
    }

    /** Sets the directory that the sidecar reads. */
    public static void configure(File statusDirectory) {
        instance = new DirectCalls(statusDirectory);
    }

    /** Reports a call, unless it is for the sidecar or the application's own class. */
    static void report(Command command, String scheme, String host, int port) {
        if (Routing.isSidecar(host, port) || ClassAddresses.contains(host, port)) {
            return;
        }
        Scopes.suspend();
        try {
            instance.write(scheme, Url.normalizeHost(host), port, command.request(), System.nanoTime());
        } finally {
            Scopes.exit();
        }
    }

    synchronized void write(String scheme, String host, int port, String request, long now) {
        String safeHost = host.replaceAll("[^a-z0-9.-]", "_");
        String name = "direct-" + safeHost.substring(0, Math.min(safeHost.length(), MAX_HOST_LENGTH)) + "_" + port;
        Long previous = written.get(name);
        boolean isDue = previous == null ? written.size() < MAX_ADDRESSES : now - previous >= REWRITE_INTERVAL;
        if (isDue) {
            written.put(name, now);
            replace(name, scheme + " " + host.replaceAll("[^!-~]", "_") + " " + port + " " + request + "\n");
        }
    }

    /** The sidecar never sees a partial line, and may run as another user. */
    private void replace(String name, String line) {
        File draft = new File(directory, "draft-" + name);
        try (OutputStream output = new FileOutputStream(draft)) {
            output.write(line.getBytes(StandardCharsets.US_ASCII));
        } catch (IOException error) {
            // A command must not fail for want of a warning.
            return;
        }
        draft.setReadable(true, false);
        draft.setWritable(false, false);
        draft.setWritable(true, true);
        draft.renameTo(new File(directory, name));
    }
}
