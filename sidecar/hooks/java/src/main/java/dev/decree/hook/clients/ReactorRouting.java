package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.List;

/**
 * Routes the calls of Reactor Netty, and so of Spring's {@code WebClient}.
 *
 * <p>The request's handler gets the sidecar's address with the original path. The path and the headers are replaced as
 * Netty writes the request.
 */
public final class ReactorRouting {
    private static final String HANDLER = "reactor/netty/http/client/HttpClientConnect$HttpClientHandler";
    private static final String OPERATIONS = "reactor/netty/http/client/HttpClientOperations";

    /** The detours of handlers, and of the objects that the application gets as request and response. */
    private static final WeakIdentityMap<Detour> DETOURS = new WeakIdentityMap<>();
    /** The detour of the next request on each pipeline. */
    private static final WeakIdentityMap<Detour> UNWRITTEN = new WeakIdentityMap<>();

    private ReactorRouting() {}

    public static List<Rule> rules() {
        return List.of(
                bestEffortRule(
                        HANDLER,
                        "<init>(HttpClientConfig)",
                        after(call(ReactorRouting.class, "route", THIS, argument(0)))),
                bestEffortRule(HANDLER, "redirect(String)", after(call(ReactorRouting.class, "redirect", THIS))),
                bestEffortRule(
                        HANDLER,
                        "requestWithBody(HttpClientOperations)",
                        before(call(ReactorRouting.class, "connected", THIS, argument(0)))),
                bestEffortRule(
                        OPERATIONS, "resourceUrl()", replaceResult(call(ReactorRouting.class, "restoreUrl", THIS))),
                bestEffortRule(OPERATIONS, "uri()", replaceResult(call(ReactorRouting.class, "restoreTarget", THIS))),
                bestEffortRule(
                        "reactor/netty/transport/ProxyProvider",
                        "shouldProxy(SocketAddress)",
                        replaceResult(call(ReactorRouting.class, "shouldProxy", argument(0)))));
    }

    public static void route(Object handler, Object configuration) {
        BestEffort.run(() -> {
            Url url = urlOf(handler);
            Detour detour =
                    Routing.route(Routing.caller(), url, isRoutable(configuration), found -> reroute(handler, found));
            DETOURS.put(handler, detour);
            if (detour == null) {
                cover(url);
            }
        });
    }

    private static boolean isRoutable(Object configuration) {
        Object[] protocols = (Object[]) BestEffort.call(configuration, "protocols");
        return Arrays.toString(protocols).contains("HTTP11")
                && BestEffort.call(configuration, "websocketClientSpec") == null
                && BestEffort.call(BestEffort.call(configuration, "headers"), "get", "Upgrade") == null
                && !BestEffort.call(configuration, "method").toString().equals("CONNECT");
    }

    private static Detour reroute(Object handler, Detour detour) {
        Object endpoint = BestEffort.call(
                BestEffort.field(handler, "uriEndpointFactory"), "createUriEndpoint", endpointUrl(detour), false);
        // The handler drops credentials if these two differ.
        BestEffort.setField(handler, "fromURI", endpoint);
        BestEffort.setField(handler, "toURI", endpoint);
        return detour;
    }

    private static String endpointUrl(Detour detour) {
        return detour.sidecar().origin() + detour.original().target();
    }

    /** The handler also redirects a request to its own URL, to retry it after a reset. */
    public static void redirect(Object handler) {
        BestEffort.run(() -> {
            Url url = urlOf(handler);
            Detour detour = DETOURS.get(handler);
            if (detour != null && Url.parse(endpointUrl(detour)).equals(url)) {
                return;
            }
            DETOURS.remove(handler);
            cover(url);
            Routing.reportIfDirect(Routing.caller(), url);
        });
    }

    public static void connected(Object handler, Object operations) {
        Detour detour = DETOURS.get(handler);
        DETOURS.put(operations, detour);
        BestEffort.run(() -> UNWRITTEN.put(BestEffort.get(operations, "channel", "pipeline"), detour));
    }

    /** Takes a request that Netty is writing. */
    static void onRequest(Object pipeline, Object request) {
        Detour detour = UNWRITTEN.remove(pipeline);
        if (detour != null) {
            Object headers = BestEffort.call(request, "headers");
            BestEffort.call(request, "setUri", detour.sidecar().target());
            Detour.DROPPED_HEADERS.forEach(name -> BestEffort.call(headers, "remove", name));
            detour.addHeadersAndHost((name, value) -> BestEffort.call(headers, "set", name, value));
        }
    }

    public static String restoreUrl(String url, Object operations) {
        Detour detour = DETOURS.get(operations);
        return detour == null ? url : detour.original().toString();
    }

    public static String restoreTarget(String target, Object operations) {
        Detour detour = DETOURS.get(operations);
        return detour == null ? target : detour.original().target();
    }

    public static boolean shouldProxy(boolean usually, Object address) {
        return usually
                && !(address instanceof InetSocketAddress remote
                        && Routing.isSidecar(remote.getHostString(), remote.getPort()));
    }

    private static void cover(Url url) {
        if (url != null) {
            Sockets.coverOnNetty(url.host(), url.port());
        }
    }

    /** A WebSocket begins with an HTTP request. */
    private static Url urlOf(Object handler) {
        String url = (String) BestEffort.call(BestEffort.field(handler, "toURI"), "toExternalForm");
        return Url.parse(url.startsWith("ws") ? "http" + url.substring("ws".length()) : url);
    }
}
