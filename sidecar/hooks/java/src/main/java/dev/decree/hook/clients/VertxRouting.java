package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.ConnectException;
import java.util.List;
import java.util.concurrent.TimeoutException;
import java.util.function.Predicate;

/** Routes the calls of the HTTP client of Vert.x 4 and 5, by replacing a request's options. */
public final class VertxRouting {
    private static final String PACKAGE = "io/vertx/core/http/impl/";
    private static final InstanceOf SOCKET_ADDRESS = new InstanceOf("io.vertx.core.net.SocketAddress");

    /** The detours, by the string objects that are their requests' targets. */
    private static final WeakIdentityMap<Detour> DETOURS = new WeakIdentityMap<>();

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
                        replaceResult(call(VertxRouting.class, "restoreUrl", field("uri")))),
                bestEffortRule(
                                PACKAGE + "HttpClientRequestBase",
                                "idleTimeout(long) | setTimeout(long)",
                                returnIf(
                                        call(VertxRouting.class, "delegatesTimeout", THIS, argument(0)),
                                        call(NettyConnections.class, "same", THIS)))
                        .optional(),
                bestEffortRule(
                        PACKAGE + "HttpClientRequestImpl",
                        "handleResponse(Promise, HttpClientResponse, long)",
                        skipIf(call(VertxRouting.class, "raisesCallError", THIS, argument(0), argument(1)))),
                bestEffortRule(
                                PACKAGE + "DefaultRedirectHandler",
                                "isSameOrigin(HttpClientRequest, boolean, String, int)",
                                replaceResult(call(
                                        VertxRouting.class,
                                        "isSameOrigin",
                                        argument(0),
                                        argument(1),
                                        argument(2),
                                        argument(3))))
                        .optional());
    }

    /** Returns the options of the request that the client sends. */
    public static Object route(Object client, Object options) {
        return options == null ? null : BestEffort.attempt(() -> chooseOptions(client, options), options);
    }

    private static Object chooseOptions(Object client, Object options) {
        if (detourOf(options) != null) {
            return options;
        }
        Url url = urlOf(client, options);
        Object routed;
        try {
            routed = Routing.route(
                    Sender.current(),
                    url,
                    isRoutable(options),
                    detour -> reroute(options, detour.through(() -> proxyOf(client, options, url))));
        } catch (ConnectException refusal) {
            // `NettyConnections` refuses its connection too, which fails the request's future.
            return withoutAddedHeaders(options);
        }
        if (routed == null && url != null) {
            NettyConnections.cover(url.host(), url.port());
            return Routing.isForSidecar(url) ? options : withoutAddedHeaders(options);
        }
        return routed == null ? options : routed;
    }

    /** Takes a request or its options. Returns null unless it is routed. */
    private static Detour detourOf(Object request) {
        Object target = BestEffort.call(request, "getURI");
        return target == null ? null : DETOURS.get(target);
    }

    private static boolean delegatesFailures(Object request) {
        Detour detour = BestEffort.attempt(() -> detourOf(request), null);
        return detour != null && detour.delegatesFailures();
    }

    /** The client's timer runs until the response's head arrives. */
    public static boolean delegatesTimeout(Object request, long millis) {
        if (!delegatesFailures(request)) {
            return false;
        }
        Object headers = BestEffort.call(request, "headers");
        TimeLimits.ofHead(millis).addHeader((name, value) -> BestEffort.call(headers, "set", name, value));
        return true;
    }

    /** Fails the promise of a response that stands for an error. */
    public static boolean raisesCallError(Object request, Object promise, Object response) {
        CallError error = delegatesFailures(request)
                ? CallError.of(BestEffort.call(response, "getHeader", CallError.HEADER))
                : null;
        if (error != null) {
            BestEffort.call(promise, "tryFail", error.toException(TimeoutException::new));
        }
        return error != null;
    }

    /** A redirect keeps its credentials within one origin. The client would compare with the sidecar's. */
    public static boolean isSameOrigin(boolean usually, Object request, boolean isSecure, String host, int port) {
        if (host == null || !delegatesFailures(request)) {
            return usually;
        }
        return Url.of(isSecure ? "https" : "http", host, port, "")
                .origin()
                .equals(detourOf(request).original().origin());
    }

    @SuppressWarnings("unchecked")
    private static String proxyOf(Object client, Object options, Url url) {
        Object proxy = BestEffort.call(options, "getProxyOptions");
        if (proxy == null) {
            proxy = byDefault(client, "defaultProxyOptions", "getProxyOptions");
        }
        if (proxy == null || !BestEffort.call(proxy, "getType").toString().equals("HTTP")) {
            return null;
        }
        Class<?> addresses = BestEffort.load(client, "io.vertx.", "core.net.SocketAddress");
        Object server = BestEffort.callStatic(addresses, "inetSocketAddress", url.port(), url.host());
        if (BestEffort.field(client, "proxyFilter") instanceof Predicate<?> filter
                && !((Predicate<Object>) filter).test(server)) {
            return null;
        }
        return Proxies.describe(
                (String) BestEffort.call(proxy, "getHost"),
                (Integer) BestEffort.call(proxy, "getPort"),
                (String) BestEffort.call(proxy, "getUsername"),
                (String) BestEffort.call(proxy, "getPassword"));
    }

    /** The options for a redirect have the headers of the request before it. */
    private static Object withoutAddedHeaders(Object options) {
        Object headers = BestEffort.call(options, "getHeaders");
        if (headers == null
                || BestEffort.call(headers, "get", Detour.ORIGIN) == null
                        && BestEffort.call(headers, "get", Detour.TASK) == null) {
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
        // The application may use its own string again.
        String target = new String(sidecar.target());
        BestEffort.call(copy, "setURI", target);
        if (detour.delegatesFailures()) {
            // A redirect has the previous request's headers, of which only the time limits still apply.
            Detour.ADDED_HEADERS.stream()
                    .filter(name -> !name.equals(TimeLimits.HEADER))
                    .forEach(name -> BestEffort.call(copy, "removeHeader", name));
            if (BestEffort.has(copy, "getConnectTimeout")) {
                // It includes the wait for a connection that another recorded call is using.
                BestEffort.call(copy, "setConnectTimeout", 0L);
            }
        }
        Detour.DROPPED_HEADERS.forEach(name -> BestEffort.call(copy, "removeHeader", name));
        detour.addHeaders((name, value) -> BestEffort.call(copy, "putHeader", name, value));
        DETOURS.put(target, detour);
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
                            NettyConnections.cover((String) BestEffort.call(proxy, "getHost"), (Integer)
                                    BestEffort.call(proxy, "getPort"));
                            return proxy;
                        },
                        proxy);
    }

    public static String restoreUrl(String url, Object target) {
        Detour detour = target == null ? null : DETOURS.get(target);
        return detour == null ? url : detour.original().toString();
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
