package dev.decree.hook.clients;

import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.BestEffort;
import java.net.ConnectException;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.util.List;
import java.util.function.Function;

/** Decides for every HTTP client whether a request is the sidecar's, is routed to it, stays direct or is refused. */
public final class Routing {
    static final String ACCEPT_STREAM = "decree-accept-stream";

    /** Where requests for the sidecar have gone. Some clients choose a proxy by the address alone. */
    private static final AddressSet SIDECAR = new AddressSet();

    private Routing() {}

    /**
     * Routes a request, or else {@linkplain #sendDirectly lets it go directly}.
     *
     * @param sender null outside a command
     * @param url null if the client's is no HTTP URL
     * @param isRoutable false for an upgrade, for example
     * @param reroute adapts the request, and may use {@link BestEffort}. If it throws, the request is not routed.
     * @return the result of {@code reroute}, or null if the request stays as it is
     * @throws ConnectException if the request is refused
     */
    static <T> T route(Sender sender, Url url, boolean isRoutable, Function<Detour, T> reroute)
            throws ConnectException {
        T rerouted = isRoutable ? tryRoute(sender, url, reroute) : null;
        if (rerouted == null) {
            sendDirectly(sender, url);
        }
        return rerouted;
    }

    /** Does the same without a report or a refusal. */
    static <T> T tryRoute(Sender sender, Url url, Function<Detour, T> reroute) {
        Url sidecar = url == null ? null : sidecarUrl(sender, url);
        if (sidecar == null) {
            return null;
        }
        SIDECAR.add(sidecar.host(), sidecar.port());
        if (sender.recordsAll() && url.scheme().equals("https")) {
            TrustedIssuers.publish();
        }
        return BestEffort.attempt(() -> reroute.apply(new Detour(url, sidecar, sender, null)), null);
    }

    /** Returns null unless the request is for an upstream, and the hook has to adapt it. */
    private static Url sidecarUrl(Sender sender, Url url) {
        boolean isForSidecar = isForSidecar(url);
        if (sender == null || sender.command().routes() == null) {
            return null;
        }
        Routes routes = Routes.of(sender.command());
        if (!sender.recordsAll()) {
            return isForSidecar || sender.isTelemetry() ? null : routes.byPrefix(url);
        }
        if (isForSidecar) {
            return url.target().startsWith(CallMark.UPSTREAMS) ? url : null;
        }
        Url byPrefix = routes.byPrefix(url);
        return byPrefix != null || isLeftAlone(sender, url) ? byPrefix : routes.byDefault(url);
    }

    /** Takes a request that is not routed. Before generator 8 it is reported. From then on it is allowed or refused. */
    static void sendDirectly(Sender sender, Url url) throws ConnectException {
        if (sender == null || !sender.recordsAll()) {
            reportIfDirect(sender, url);
        } else if (url != null && sender.isTelemetry()) {
            NettyConnections.noteTelemetry(url.host(), url.port());
        } else if (url != null && !isForSidecar(url) && !isLeftAlone(sender, url)) {
            Refusals.refuse(sender.command(), url.scheme(), url.host(), url.port());
        }
    }

    private static boolean isLeftAlone(Sender sender, Url url) {
        return sender.isTelemetry() || Refusals.allows(sender.command(), url.host(), url.port());
    }

    static void reportIfDirect(Sender sender, Url url) {
        if (url != null && !isForSidecar(url) && sender != null && !sender.isTelemetry()) {
            DirectCalls.report(sender.command(), url.scheme(), url.host(), url.port());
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
        Command command = Scopes.markedCommand();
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
