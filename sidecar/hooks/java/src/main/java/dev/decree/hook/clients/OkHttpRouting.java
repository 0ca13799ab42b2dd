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
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.CallStack;
import dev.decree.hook.support.WeakIdentityMap;
import java.io.Closeable;
import java.io.IOException;
import java.net.ConnectException;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.util.List;

/**
 * Routes and streams the calls of OkHttp 3.14 to 5.
 *
 * <p>Each attempt chooses its connection by the sidecar's URL, and its request is replaced once it has that connection.
 * Application interceptors, cookies, authenticators and the response therefore see the original.
 */
public final class OkHttpRouting {
    private static final String CALL = "okhttp3/internal/connection/RealCall";
    private static final String CHAIN = "okhttp3/internal/http/RealInterceptorChain";
    private static final String CODEC = "okhttp3/internal/http1/Http1ExchangeCodec";

    /** The detours of the calls that are getting a connection to the sidecar. */
    private static final WeakIdentityMap<Detour> DETOURS = new WeakIdentityMap<>();
    /** The calls that telemetry has enqueued. The stack of the dispatcher's thread does not show that. */
    private static final WeakIdentityMap<Boolean> TELEMETRY = new WeakIdentityMap<>();

    private OkHttpRouting() {}

    public static List<Rule> rules() {
        Advice enqueue = before(call(OkHttpRouting.class, "enqueue", THIS));
        Advice raise = replaceResult(call(OkHttpRouting.class, "raiseCallError"));
        Operand call = field("call");
        return List.of(
                bestEffortRule(CALL, "enqueue(Callback)", enqueue),
                bestEffortRule(CALL, "enterNetworkInterceptorExchange(..)", prepare(THIS)),
                bestEffortRule(CHAIN, "proceed(Request)", proceed(call, field("exchange")), raise),
                // Before version 4.4.
                bestEffortRule("okhttp3/RealCall", "enqueue(Callback)", enqueue),
                bestEffortRule("okhttp3/internal/connection/Transmitter", "prepareToConnect(Request)", prepare(call)),
                bestEffortRule(CHAIN, "proceed(Request, Transmitter, Exchange)", proceed(call, argument(2)), raise)
                        .optional(),
                bestEffortRule(
                        "okhttp3/Address",
                        "<init>(String, int, Dns, SocketFactory, SSLSocketFactory, HostnameVerifier, "
                                + "CertificatePinner, Authenticator, Proxy, List, List, ProxySelector)",
                        forSidecar(2, "chooseDns"),
                        forSidecar(8, "chooseProxy"),
                        forSidecar(9, "chooseProtocols"),
                        forSidecar(10, "chooseConnectionSpecs")),
                bestEffortRule(
                        CODEC,
                        "writeRequestHeaders(Request)",
                        replaceArgument(0, call(OkHttpRouting.class, "acceptStream", argument(0)))),
                bestEffortRule(
                        CODEC,
                        "openResponseBodySource(Response)",
                        replaceResult(call(OkHttpRouting.class, "readUnits", argument(0)))));
    }

    private static Advice prepare(Operand call) {
        return replaceArgument(0, call(OkHttpRouting.class, "prepareAttempt", call, argument(0)));
    }

    private static Advice proceed(Operand call, Operand exchange) {
        return replaceArgument(0, call(OkHttpRouting.class, "proceedConnected", THIS, call, exchange, argument(0)));
    }

    /** Replaces one of an address's settings. Its first two arguments are the host and the port. */
    private static Advice forSidecar(int index, String chooser) {
        return replaceArgument(index, call(OkHttpRouting.class, chooser, argument(0), argument(1), argument(index)));
    }

    public static void enqueue(Object call) {
        if (Scopes.markedCommand() != null && CallStack.isTelemetry()) {
            TELEMETRY.put(call, true);
        }
    }

    /** Returns the request for which OkHttp finds a connection. */
    public static Object prepareAttempt(Object call, Object request) throws ConnectException {
        Sockets.cover("okhttp3.internal.connection.");
        DETOURS.remove(call);
        Sender current = Sender.current();
        Sender sender = current == null || TELEMETRY.get(call) == null ? current : current.asTelemetry();
        return BestEffort.attempt(
                () -> {
                    boolean isUpgrade = BestEffort.call(request, "header", "Upgrade") != null
                            || "CONNECT".equals(BestEffort.call(request, "method"));
                    Object routed = Routing.route(sender, urlOf(request), !isUpgrade, found -> {
                        Detour detour = found.through(() -> proxyOf(call, request));
                        Object copy = reroute(request, detour);
                        DETOURS.put(call, detour);
                        return copy;
                    });
                    return routed == null ? request : routed;
                },
                request);
    }

    /** The chain has an exchange from the first interceptor on that has a connection. */
    public static Object proceedConnected(Object chain, Object call, Object exchange, Object request) {
        Detour detour = exchange == null ? null : DETOURS.remove(call);
        if (detour == null) {
            return request;
        }
        Object routed = reroute(request, detour);
        return detour.delegatesFailures()
                ? BestEffort.attempt(() -> OkHttpTimeouts.delegate(chain, call, exchange, routed), routed)
                : routed;
    }

    /** Takes what the rest of the chain has returned, so no interceptor sees a response that stands for an error. */
    public static Object raiseCallError(Object response) throws IOException {
        CallError error = Refusals.command() == null
                ? null
                : BestEffort.attempt(() -> CallError.of(BestEffort.call(response, "header", CallError.HEADER)), null);
        if (error == null || !isFromSidecar(response)) {
            return response;
        }
        ((Closeable) response).close();
        throw error.toException();
    }

    private static String proxyOf(Object call, Object request) {
        Object client = BestEffort.field(call, "client");
        Proxy proxy = (Proxy) BestEffort.call(client, "proxy");
        if (proxy == null) {
            ProxySelector selector = (ProxySelector) BestEffort.call(client, "proxySelector");
            proxy = Proxies.select(selector, (URI) BestEffort.get(request, "url", "uri"));
        }
        return Proxies.describe(proxy, BestEffort.call(request, "header", "Proxy-Authorization"));
    }

    private static Object reroute(Object request, Detour detour) {
        Object builder = BestEffort.call(request, "newBuilder");
        BestEffort.call(builder, "url", detour.sidecar().toString());
        Detour.DROPPED_HEADERS.forEach(name -> BestEffort.call(builder, "removeHeader", name));
        detour.addHeadersAndHost((name, value) -> BestEffort.call(builder, "header", name, value));
        return BestEffort.call(builder, "build");
    }

    public static Object chooseDns(String host, int port, Object dns) {
        return isSidecar(host, port) ? BestEffort.attempt(() -> BestEffort.field(dns, "SYSTEM"), dns) : dns;
    }

    public static Proxy chooseProxy(String host, int port, Proxy proxy) {
        return isSidecar(host, port) ? Proxy.NO_PROXY : proxy;
    }

    public static List<?> chooseProtocols(String host, int port, List<?> protocols) {
        return isSidecar(host, port) ? only("HTTP_1_1", protocols) : protocols;
    }

    /** A client may allow only TLS. */
    public static List<?> chooseConnectionSpecs(String host, int port, List<?> specs) {
        return isSidecar(host, port) ? only("CLEARTEXT", specs) : specs;
    }

    private static boolean isSidecar(String host, int port) {
        return host != null && Routing.isSidecar(host, port);
    }

    /** Returns a list with only this constant of the elements' class. */
    private static List<?> only(String constant, List<?> values) {
        return BestEffort.attempt(() -> List.of(BestEffort.field(values.get(0), constant)), values);
    }

    public static Object acceptStream(Object request) {
        return BestEffort.attempt(
                () -> {
                    if (Scopes.markedCommand() == null || !Routing.acceptsStream(urlOf(request))) {
                        return request;
                    }
                    Object builder = BestEffort.call(request, "newBuilder");
                    BestEffort.call(builder, "header", Routing.ACCEPT_STREAM, "1");
                    return BestEffort.call(builder, "build");
                },
                request);
    }

    public static Object readUnits(Object source, Object response) {
        return BestEffort.attempt(
                () -> {
                    Units units = Units.of(BestEffort.call(response, "header", Units.HEADER));
                    if (units == null || !isFromSidecar(response)) {
                        return source;
                    }
                    QuietStreams.noteOpened(BestEffort.call(response, "header", QuietStreams.HEADER));
                    return UnitSource.wrap(source, units);
                },
                source);
    }

    private static boolean isFromSidecar(Object response) {
        return Routing.isForSidecar(urlOf(BestEffort.call(response, "request")));
    }

    private static Url urlOf(Object request) {
        return Url.parse(BestEffort.call(request, "url").toString());
    }
}
