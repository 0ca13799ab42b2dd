package dev.decree.hook.clients;

import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import java.io.File;
import java.net.InetSocketAddress;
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

    /** Reports a TCP connection of the running code, unless that is telemetry. */
    static void reportConnection(InetSocketAddress remote) {
        Sender sender = Sender.current();
        if (sender != null && !sender.isTelemetry()) {
            report(sender.command(), "tcp", remote.getHostString(), remote.getPort());
        }
    }

    synchronized void write(String scheme, String host, int port, String request, long now) {
        String safeHost = host.replaceAll("[^a-z0-9.-]", "_");
        String name = "direct-" + safeHost.substring(0, Math.min(safeHost.length(), MAX_HOST_LENGTH)) + "_" + port;
        Long previous = written.get(name);
        boolean isDue = previous == null ? written.size() < MAX_ADDRESSES : now - previous >= REWRITE_INTERVAL;
        if (isDue) {
            written.put(name, now);
            StatusFiles.replace(
                    directory, name, scheme + " " + host.replaceAll("[^!-~]", "_") + " " + port + " " + request + "\n");
        }
    }
}
