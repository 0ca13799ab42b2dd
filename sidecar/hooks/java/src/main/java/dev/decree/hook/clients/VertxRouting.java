package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;

/** Routes the calls of the HTTP client of Vert.x 4 and 5, by replacing a request's options. */
public final class VertxRouting {
    private static final String PACKAGE = "io/vertx/core/http/impl/";
    private static final InstanceOf SOCKET_ADDRESS = new InstanceOf("io.vertx.core.net.SocketAddress");

    /** The application's URLs, by the string objects that are their requests' targets. */
    private static final WeakIdentityMap<Url> ORIGINALS = new WeakIdentityMap<>();

    private VertxRouting() {}

    public static List<Rule> rules() {
        return List.of(
                // In version 4, a request with a callback passes only through the second method.
                bestEffortRule(
                        PACKAGE + "HttpClientImpl",
                        "request(RequestOptions) | doRequest(RequestOptions, PromiseInternal)",
                        replaceArgument(0, call(VertxRouting.class, "route", THIS, argument(0)))),
                bestEffortRule(
                        PACKAGE + "HttpClientBase",
                        "resolveProxyOptions(ProxyOptions, SocketAddress)"
                                + " | computeProxyOptions(ProxyOptions, SocketAddress)",
                        replaceResult(call(VertxRouting.class, "chooseProxy", argument(1)))),
                bestEffortRule(
                        PACKAGE + "HttpClientRequestBase",
                        "absoluteURI()",
                        replaceResult(call(VertxRouting.class, "restoreUrl", field("uri")))));
    }

    /** Returns the options of the request that the client sends. */
    public static Object route(Object client, Object options) {
        return options == null
                ? null
                : BestEffort.attempt(
                        () -> {
                            Url url = urlOf(client, options);
                            Object routed = Routing.route(
                                    Routing.caller(), url, isRoutable(options), detour -> reroute(options, detour));
                            if (routed == null && url != null) {
                                Sockets.coverOnNetty(url.host(), url.port());
                                return Routing.isForSidecar(url) ? options : withoutAddedHeaders(options);
                            }
                            return routed == null ? options : routed;
                        },
                        options);
    }

    /** The options for a redirect have the headers of the request before it. */
    private static Object withoutAddedHeaders(Object options) {
        Object headers = BestEffort.call(options, "getHeaders");
        if (headers == null || BestEffort.call(headers, "get", Detour.ORIGIN) == null) {
            return options;
        }
        Object copy = BestEffort.create(options.getClass(), options);
        Detour.ADDED_HEADERS.forEach(name -> BestEffort.call(copy, "removeHeader", name));
        return copy;
    }

    private static boolean isRoutable(Object options) {
        Object headers = BestEffort.call(options, "getHeaders");
        return (headers == null || BestEffort.call(headers, "get", "Upgrade") == null)
                && !"CONNECT".equals(String.valueOf(BestEffort.call(options, "getMethod")));
    }

    private static Object reroute(Object options, Detour detour) {
        Object copy = BestEffort.create(options.getClass(), options);
        Url sidecar = detour.sidecar();
        BestEffort.call(copy, "setServer", (Object) null);
        BestEffort.call(copy, "setSsl", false);
        BestEffort.call(copy, "setHost", sidecar.host());
        BestEffort.call(copy, "setPort", sidecar.port());
        BestEffort.call(copy, "setURI", sidecar.target());
        Detour.DROPPED_HEADERS.forEach(name -> BestEffort.call(copy, "removeHeader", name));
        detour.addHeaders((name, value) -> BestEffort.call(copy, "putHeader", name, value));
        ORIGINALS.put(sidecar.target(), detour.original());
        return copy;
    }

    public static Object chooseProxy(Object proxy, Object address) {
        return proxy == null
                ? null
                : BestEffort.attempt(
                        () -> {
                            Object host = BestEffort.call(address, "host");
                            if (host != null
                                    && Routing.isSidecar((String) host, (Integer) BestEffort.call(address, "port"))) {
                                return null;
                            }
                            Sockets.coverOnNetty((String) BestEffort.call(proxy, "getHost"), (Integer)
                                    BestEffort.call(proxy, "getPort"));
                            return proxy;
                        },
                        proxy);
    }

    public static String restoreUrl(String url, Object target) {
        Url original = target == null ? null : ORIGINALS.get(target);
        return original == null ? url : original.toString();
    }

    /** Returns null for a Unix socket, and for a service that a resolver has to look up. */
    private static Url urlOf(Object client, Object options) {
        Object server = BestEffort.call(options, "getServer");
        if (server != null && !(SOCKET_ADDRESS.matches(server) && (Boolean) BestEffort.call(server, "isInetSocket"))) {
            return null;
        }
        Object host = BestEffort.call(options, "getHost");
        if (host == null) {
            host = server == null
                    ? byDefault(client, "defaultHost", "getDefaultHost")
                    : BestEffort.call(server, "host");
        }
        Object port = BestEffort.call(options, "getPort");
        if (port == null) {
            port = server == null
                    ? byDefault(client, "defaultPort", "getDefaultPort")
                    : BestEffort.call(server, "port");
        }
        Object isSecure = BestEffort.call(options, "isSsl");
        if (isSecure == null) {
            isSecure = byDefault(client, "defaultSsl", "isSsl");
        }
        String target = (String) BestEffort.call(options, "getURI");
        return Url.of((Boolean) isSecure ? "https" : "http", (String) host, (Integer) port, target);
    }

    /** Newer clients copy their options to fields. */
    private static Object byDefault(Object client, String field, String getter) {
        return BestEffort.hasField(client, field)
                ? BestEffort.field(client, field)
                : BestEffort.call(BestEffort.field(client, "options"), getter);
    }
}
