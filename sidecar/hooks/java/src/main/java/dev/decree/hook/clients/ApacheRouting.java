package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Operand;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.ConnectException;
import java.net.URI;
import java.util.List;

/**
 * Routes the calls of Apache HttpClient 4 and 5.
 *
 * <p>An attempt gets a route to the sidecar just before it takes a connection. Its request is replaced only after
 * cookies and credentials were chosen for the original.
 */
public final class ApacheRouting {
    private static final String CHAIN_4 = "org/apache/http/impl/execchain/";
    private static final String CONNECTION_4 = "org/apache/http/impl/DefaultBHttpClientConnection";
    private static final String CONNECTION_5 = "org/apache/hc/core5/http/impl/io/DefaultBHttpClientConnection";
    private static final String STREAM_5 = "org/apache/hc/core5/http/impl/nio/ClientHttp1StreamHandler";
    private static final String EXECUTE_4 =
            "execute(HttpRoute, HttpRequestWrapper, HttpClientContext, HttpExecutionAware)";

    /** The requests that version 4 sends in place of the application's, and their routes. */
    private static final WeakIdentityMap<Object> ROUTES = new WeakIdentityMap<>();
    /** The detours of requests, and of the latest attempt of each exchange's runtime. */
    private static final WeakIdentityMap<Detour> DETOURS = new WeakIdentityMap<>();
    /** The sender of each exchange, by its runtime. An asynchronous retry runs on a thread of the client. */
    private static final WeakIdentityMap<Sender> SENDERS = new WeakIdentityMap<>();

    private ApacheRouting() {}

    public static List<Rule> rules() {
        Advice request = replaceArgument(1, call(ApacheRouting.class, "chooseRequest", argument(0), argument(1)));
        Advice route = replaceArgument(0, call(ApacheRouting.class, "chooseRoute", argument(0), argument(1)));
        Operand channel = field("outputChannel");
        Advice raise = replaceResult(call(ApacheFailures.class, "raise", THIS));
        return List.of(
                bestEffortRule(
                        CONNECTION_4,
                        "sendRequestHeader(HttpRequest)",
                        before(call(ApacheRouting.class, "sendVersion4", THIS, argument(0)))),
                bestEffortRule(CONNECTION_4, "receiveResponseHeader()", raise),
                bestEffortRule(CONNECTION_5, "receiveResponseHeader()", raise),
                bestEffortRule(
                        STREAM_5,
                        "consumeHeader(HttpResponse, EntityDetails)",
                        replaceArgument(0, call(ApacheFailures.class, "raise", argument(0), channel))),
                bestEffortRule(CHAIN_4 + "MainClientExec", EXECUTE_4, request, route),
                bestEffortRule(CHAIN_4 + "MinimalClientExec", EXECUTE_4, request, route),
                bestEffortRule(
                        "org/apache/hc/client5/http/impl/classic/ConnectExec",
                        "execute(ClassicHttpRequest, Scope, ExecChain)",
                        replaceArgument(1, call(ApacheRouting.class, "chooseScope", argument(0), argument(1)))),
                bestEffortRule(
                        "org/apache/hc/client5/http/impl/async/AsyncConnectExec",
                        "execute(HttpRequest, AsyncEntityProducer, Scope, AsyncExecChain, AsyncExecCallback)",
                        replaceArgument(2, call(ApacheRouting.class, "chooseScope", argument(0), argument(2)))),
                bestEffortRule(CONNECTION_5, "sendRequestHeader(ClassicHttpRequest)", send(THIS)),
                bestEffortRule(STREAM_5, "commitRequest(HttpRequest, EntityDetails)", send(channel)));
    }

    private static Advice send(Operand connection) {
        return replaceArgument(0, call(ApacheRouting.class, "sendVersion5", connection, argument(0)));
    }

    /** Returns the request that version 4 sends. */
    public static Object chooseRequest(Object route, Object request) throws ConnectException {
        Sockets.cover("org.apache.http.impl.execchain.");
        return BestEffort.attempt(
                () -> {
                    Url url = urlOf(route, BestEffort.get(request, "getRequestLine", "getUri"));
                    Object routed = Routing.route(Sender.current(), url, isRoutable(request), found -> {
                        Detour detour = found.through(() -> proxyOf(route, request));
                        Object copy = copyFor(detour.sidecar(), route, request);
                        DETOURS.put(copy, detour);
                        detour.addHeadersAndHost((name, value) -> BestEffort.call(copy, "setHeader", name, value));
                        return copy;
                    });
                    if (routed != null) {
                        return routed;
                    }
                    return Routing.isForSidecar(url) && hasProxy(route) ? copyFor(url, route, request) : request;
                },
                request);
    }

    private static Object copyFor(Url sidecar, Object route, Object request) {
        Object copy = BestEffort.call(request, "wrap", request);
        BestEffort.call(copy, "setURI", URI.create(sidecar.target()));
        Detour.DROPPED_HEADERS.forEach(name -> BestEffort.call(copy, "removeHeaders", name));
        BestEffort.call(copy, "setHeader", "Host", sidecar.address());
        Object host = BestEffort.create(hostClass(route), sidecar.host(), sidecar.port(), "http");
        ROUTES.put(copy, BestEffort.create(route.getClass(), host));
        return copy;
    }

    /** Takes the result of {@link #chooseRequest}. */
    public static Object chooseRoute(Object route, Object request) {
        Object toSidecar = request == null ? null : ROUTES.remove(request);
        return toSidecar == null ? route : toSidecar;
    }

    /** Returns the scope, in Apache's sense, whose route version 5 connects to. */
    public static Object chooseScope(Object request, Object scope) throws ConnectException {
        Sockets.cover("org.apache.hc.client5.http.impl.classic.ConnectExec");
        return BestEffort.attempt(
                () -> {
                    Object route = BestEffort.field(scope, "route");
                    Url url = urlOf(route, BestEffort.call(request, "getPath"));
                    Object runtime = BestEffort.field(scope, "execRuntime");
                    if (SENDERS.get(runtime) == null) {
                        SENDERS.put(runtime, Sender.current());
                    }
                    boolean isRoutable = isRoutable(request) && canReachSidecar(runtime);
                    Object routed = Routing.route(SENDERS.get(runtime), url, isRoutable, found -> {
                        Detour detour = found.through(() -> proxyOf(route, request));
                        Object copy = scopeFor(detour.sidecar(), scope);
                        DETOURS.put(request, detour);
                        DETOURS.put(runtime, detour);
                        return copy;
                    });
                    if (routed != null) {
                        return routed;
                    }
                    return Routing.isForSidecar(url) && hasProxy(route) ? bypassProxy(url, request, scope) : scope;
                },
                scope);
    }

    /** A retry or a redirect within one host keeps its connection. The sidecar does not speak HTTP/2. */
    private static boolean canReachSidecar(Object runtime) {
        boolean wasRouted = DETOURS.remove(runtime) != null;
        boolean hasOtherConnection = (Boolean) BestEffort.call(runtime, "isEndpointAcquired") && !wasRouted;
        return !hasOtherConnection && !runtime.getClass().getSimpleName().contains("H2");
    }

    /** The client has already made the request's target absolute, as a proxy needs it. */
    private static Object bypassProxy(Url url, Object request, Object scope) {
        Object direct = scopeFor(url, scope);
        BestEffort.call(request, "setAbsoluteRequestUri", false);
        BestEffort.call(request, "removeHeaders", "Proxy-Authorization");
        return direct;
    }

    /** The route counts as secure if the original does, so that the client sends the same cookies. */
    private static Object scopeFor(Url sidecar, Object scope) {
        Object original = BestEffort.field(scope, "route");
        Object host = BestEffort.create(hostClass(original), "http", sidecar.host(), sidecar.port());
        Object route = BestEffort.create(original.getClass(), host, null, BestEffort.call(original, "isSecure"));
        Object id = BestEffort.field(scope, "exchangeId");
        Object request = BestEffort.field(scope, "originalRequest");
        Object runtime = BestEffort.field(scope, "execRuntime");
        Object context = BestEffort.field(scope, "clientContext");
        if (!BestEffort.hasField(scope, "cancellableDependency")) {
            return BestEffort.create(scope.getClass(), id, route, request, runtime, context);
        }
        Object dependency = BestEffort.field(scope, "cancellableDependency");
        Object scheduler = BestEffort.field(scope, "scheduler");
        Object attempts = BestEffort.field(scope, "execCount");
        return BestEffort.create(
                scope.getClass(), id, route, request, dependency, context, runtime, scheduler, attempts);
    }

    public static void sendVersion4(Object connection, Object request) {
        ApacheFailures.onRequest(connection, request, request == null ? null : DETOURS.get(request));
    }

    /** Returns the head that version 5 writes to the connection. */
    public static Object sendVersion5(Object connection, Object request) {
        Detour detour = request == null ? null : DETOURS.get(request);
        if (detour == null) {
            ApacheFailures.onRequest(connection, request, null);
            return request;
        }
        Object head = BestEffort.create(request.getClass(), BestEffort.call(request, "getMethod"), "/");
        BestEffort.call(head, "setPath", detour.sidecar().target());
        BestEffort.call(head, "setHeaders", BestEffort.call(request, "getHeaders"));
        Detour.DROPPED_HEADERS.forEach(name -> BestEffort.call(head, "removeHeaders", name));
        if ((Boolean) BestEffort.call(head, "removeHeaders", "Upgrade")) {
            // The client itself offers an upgrade to TLS on a plain connection.
            BestEffort.call(head, "removeHeaders", "Connection");
        }
        detour.addHeadersAndHost((name, value) -> BestEffort.call(head, "setHeader", name, value));
        ApacheFailures.onRequest(connection, head, detour);
        return head;
    }

    private static boolean isRoutable(Object request) {
        return !(Boolean) BestEffort.call(request, "containsHeader", "Upgrade")
                && !"CONNECT".equals(BestEffort.call(request, "getMethod"));
    }

    private static String proxyOf(Object route, Object request) {
        Object proxy = BestEffort.call(route, "getProxyHost");
        Url url = proxy == null ? null : Url.parse((String) BestEffort.call(proxy, "toURI"));
        return url == null ? null : Proxies.describe(url.host(), url.port(), headerOf(request, "Proxy-Authorization"));
    }

    /** Returns the first value of a request's or a response's header, or null. */
    static Object headerOf(Object message, String name) {
        Object header = BestEffort.call(message, "getFirstHeader", name);
        return header == null ? null : BestEffort.call(header, "getValue");
    }

    private static boolean hasProxy(Object route) {
        return BestEffort.call(route, "getProxyHost") != null;
    }

    private static Class<?> hostClass(Object route) {
        return BestEffort.call(route, "getTargetHost").getClass();
    }

    private static Url urlOf(Object route, Object target) {
        Object host = BestEffort.call(route, "getTargetHost");
        return Url.of(
                (String) BestEffort.call(host, "getSchemeName"),
                (String) BestEffort.call(host, "getHostName"),
                (Integer) BestEffort.call(host, "getPort"),
                (String) target);
    }
}
