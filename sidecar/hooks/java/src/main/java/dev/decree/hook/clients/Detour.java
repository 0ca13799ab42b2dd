package dev.decree.hook.clients;

import java.util.List;
import java.util.function.BiConsumer;
import java.util.function.Supplier;

/**
 * The way of one request to an upstream.
 *
 * @param original what the application has asked for
 * @param sidecar what the client requests in its place. It is the same if the application has named the upstream.
 * @param proxy the value of {@code decree-proxy}, or null
 */
record Detour(Url original, Url sidecar, Sender sender, String proxy) {
    static final String ORIGIN = "decree-origin";
    static final String TASK = "decree-task";

    private static final String PROXY = "decree-proxy";
    private static final String DETACHED = "decree-detached";

    /** The headers that a routed request gains. They must not follow a redirect to another server. */
    static final List<String> ADDED_HEADERS =
            List.of(CallMark.HEADER, ORIGIN, Routing.ACCEPT_STREAM, TASK, PROXY, DETACHED, TimeLimits.HEADER);
    /** The headers that it loses. */
    static final List<String> DROPPED_HEADERS = List.of("Host", "Proxy-Authorization", "Proxy-Connection");

    /** Returns whether the sidecar takes over the client's time limits, and reports failures by {@link CallError}. */
    boolean delegatesFailures() {
        return sender.recordsAll();
    }

    /** Returns this detour with the result of {@link Proxies}, if the sidecar needs that. */
    Detour through(Supplier<String> proxyOfClient) {
        return sender.recordsAll() && isRouted() ? new Detour(original, sidecar, sender, proxyOfClient.get()) : this;
    }

    /** Passes the headers that the request gains to {@code set}. */
    void addHeaders(BiConsumer<String, String> set) {
        set.accept(CallMark.HEADER, sender.command().position());
        if (isRouted()) {
            set.accept(ORIGIN, original.origin());
        }
        if (proxy != null) {
            set.accept(PROXY, proxy);
        }
        if (sender.recordsAll()) {
            set.accept(TASK, sender.task());
            if (sender.command().isDetached()) {
                set.accept(DETACHED, "1");
            }
        }
    }

    /** Does the same, also with {@code Host}, for a client that has already set that. */
    void addHeadersAndHost(BiConsumer<String, String> set) {
        set.accept("Host", sidecar.address());
        addHeaders(set);
    }

    private boolean isRouted() {
        return !original.equals(sidecar);
    }
}
