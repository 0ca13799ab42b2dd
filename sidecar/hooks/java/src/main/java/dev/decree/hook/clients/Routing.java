package dev.decree.hook.clients;

import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.CallStack;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.util.List;
import java.util.function.Function;

/** Decides for every HTTP client whether a request is the sidecar's, is routed to it, or is a direct call. */
public final class Routing {
    static final String ACCEPT_STREAM = "decree-accept-stream";

    /** Where requests for the sidecar have gone. Some clients choose a proxy by the address alone. */
    private static final AddressSet SIDECAR = new AddressSet();

    private Routing() {}

    /** Returns the command on whose behalf the running code calls, or null. Telemetry calls for none. */
    static Command caller() {
        Command command = Scopes.loggedCommand();
        return command == null || CallStack.isTelemetry() ? null : command;
    }

    /**
     * Routes a request, or else reports it if it is a direct call.
     *
     * @param command null outside a command
     * @param url null if the client's is no HTTP URL
     * @param isRoutable false for an upgrade, for example
     * @param reroute adapts the request, and may use {@link BestEffort}. If it throws, the request stays direct.
     * @return the result of {@code reroute}, or null if the request stays as it is
     */
    static <T> T route(Command command, Url url, boolean isRoutable, Function<Detour, T> reroute) {
        T rerouted = isRoutable ? tryRoute(command, url, reroute) : null;
        if (rerouted == null) {
            reportIfDirect(command, url);
        }
        return rerouted;
    }

    /** Does the same without the report. */
    static <T> T tryRoute(Command command, Url url, Function<Detour, T> reroute) {
        if (url == null || isForSidecar(url) || command == null || command.routes() == null) {
            return null;
        }
        Detour detour = Detour.find(command.routes(), url, command.position());
        if (detour == null) {
            return null;
        }
        SIDECAR.add(detour.sidecar().host(), detour.sidecar().port());
        return BestEffort.attempt(() -> reroute.apply(detour), null);
    }

    static void reportIfDirect(Command command, Url url) {
        if (url != null && !isForSidecar(url) && command != null) {
            DirectCalls.report(command, url.scheme(), url.host(), url.port());
        }
    }

    /** Returns whether a URL, which may be null, names an upstream or the barrier. It then notes the address. */
    static boolean isForSidecar(Url url) {
        if (url == null || !CallMark.hasMarkedPath(url.target())) {
            return false;
        }
        if (CallMark.appliesTo(url.scheme(), url.host(), url.target())) {
            SIDECAR.add(url.host(), url.port());
            return true;
        }
        return isSidecar(url.host(), url.port());
    }

    /** Returns whether an earlier request has shown that the sidecar has this address. */
    static boolean isSidecar(String host, int port) {
        return SIDECAR.contains(host, port);
    }

    /** Returns whether the running code may get a stream from this URL, if its client's reads are repeatable. */
    static boolean acceptsStream(Url url) {
        Command command = Scopes.loggedCommand();
        return command != null
                && command.has(Capability.STREAMS)
                && isForSidecar(url)
                && url.target().startsWith(CallMark.UPSTREAMS);
    }

    /** Stands for {@link ProxySelector#select}, so that no proxy gets a request for the sidecar. */
    public static List<Proxy> selectProxies(ProxySelector selector, URI uri) {
        boolean isDirect = uri != null && isForSidecar(Url.parse(uri.toString()));
        return isDirect ? List.of(Proxy.NO_PROXY) : selector.select(uri);
    }
}
