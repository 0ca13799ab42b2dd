package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.WeakIdentityMap;
import java.lang.ref.Reference;
import java.lang.ref.WeakReference;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.function.Supplier;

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
    /** The next request on each pipeline, if it is routed. Its object refers to the pipeline. */
    private static final WeakIdentityMap<Reference<Object>> UNWRITTEN = new WeakIdentityMap<>();
    /** The calls of generator 8, by their handlers. */
    private static final WeakIdentityMap<Call> CALLS = new WeakIdentityMap<>();

    /** A request and its redirects. */
    private static final class Call {
        private final Sender sender;
        private final Object configuration;
        /** The endpoints that the handler would have without the hook. */
        private volatile Object from;

        private volatile Object to;
        private volatile ConnectException refusal;

        Call(Sender sender, Object configuration) {
            this.sender = sender;
            this.configuration = configuration;
        }
    }

    private ReactorRouting() {}

    public static List<Rule> rules() {
        return List.of(
                bestEffortRule(
                        HANDLER,
                        "<init>(HttpClientConfig)",
                        after(call(ReactorRouting.class, "route", THIS, argument(0)))),
                bestEffortRule(
                        HANDLER,
                        "redirect(String)",
                        replaceArgument(0, call(ReactorRouting.class, "restoreEndpoints", THIS, argument(0))),
                        after(call(ReactorRouting.class, "redirect", THIS))),
                bestEffortRule(HANDLER, "get()", before(call(ReactorRouting.class, "failIfRefused", THIS))),
                bestEffortRule(
                        "reactor/netty/http/client/HttpClientConnect$HttpIOHandlerObserver",
                        "onStateChange(..)",
                        skipIf(call(ReactorRouting.class, "raisesCallError", field("sink"), argument(0), argument(1)))),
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
        Call call = new Call(Sender.current(), configuration);
        if (call.sender != null && call.sender.recordsAll()) {
            CALLS.put(handler, call);
        }
        BestEffort.run(() -> routeHop(handler, call));
    }

    private static void routeHop(Object handler, Call call) {
        Url url = urlOf(handler);
        call.from = BestEffort.field(handler, "fromURI");
        call.to = BestEffort.field(handler, "toURI");
        DETOURS.remove(handler);
        try {
            Detour detour = Routing.route(
                    call.sender, url, isRoutable(call.configuration), found -> reroute(handler, call, found));
            DETOURS.put(handler, detour);
            if (detour == null) {
                cover(url);
            }
        } catch (ConnectException refusal) {
            call.refusal = refusal;
        }
    }

    /** The client asks the handler for the address of each attempt, and passes an exception to the subscriber. */
    public static void failIfRefused(Object handler) throws ConnectException {
        Call call = CALLS.get(handler);
        if (call != null && call.refusal != null) {
            throw call.refusal;
        }
    }

    private static boolean isRoutable(Object configuration) {
        Object[] protocols = (Object[]) BestEffort.call(configuration, "protocols");
        return Arrays.toString(protocols).contains("HTTP11")
                && BestEffort.call(configuration, "websocketClientSpec") == null
                && BestEffort.call(BestEffort.call(configuration, "headers"), "get", "Upgrade") == null
                && !BestEffort.call(configuration, "method").toString().equals("CONNECT");
    }

    private static Detour reroute(Object handler, Call call, Detour found) {
        Detour detour = found.through(() -> proxyOf(call.configuration, found.original()));
        Object endpoint = BestEffort.call(
                BestEffort.field(handler, "uriEndpointFactory"), "createUriEndpoint", endpointUrl(detour), false);
        // The handler drops credentials if these two differ.
        if (call.from == null || call.to.equals(call.from) && isSecure(call.to) == isSecure(call.from)) {
            BestEffort.setField(handler, "fromURI", endpoint);
        }
        BestEffort.setField(handler, "toURI", endpoint);
        return detour;
    }

    private static boolean isSecure(Object endpoint) {
        return (Boolean) BestEffort.call(endpoint, "isSecure");
    }

    /** Versions differ in whether they keep a setting itself or a function that returns it. */
    @SuppressWarnings("unchecked")
    private static String proxyOf(Object configuration, Url url) {
        Object provider = BestEffort.call(configuration, "proxyProvider");
        if (provider == null && BestEffort.has(configuration, "proxyProviderSupplier")) {
            provider = supplied(BestEffort.call(configuration, "proxyProviderSupplier"));
        }
        if (provider == null
                || !BestEffort.call(provider, "getType").toString().equals("HTTP")
                || !(Boolean) BestEffort.call(
                        provider, "shouldProxy", InetSocketAddress.createUnresolved(url.host(), url.port()))
                || !(supplied(BestEffort.field(provider, "address")) instanceof InetSocketAddress address)) {
            return null;
        }
        String user = (String) BestEffort.field(provider, "username");
        Object password = BestEffort.field(provider, "password");
        if (password instanceof Function<?, ?> function) {
            password = user == null ? null : ((Function<String, ?>) function).apply(user);
        }
        return Proxies.describe(address.getHostString(), address.getPort(), user, (String) password);
    }

    private static Object supplied(Object value) {
        return value instanceof Supplier<?> supplier ? supplier.get() : value;
    }

    private static String endpointUrl(Detour detour) {
        return detour.sidecar().origin() + detour.original().target();
    }

    /** Lets the handler resolve a location as it would without the hook. Returns the location. */
    public static String restoreEndpoints(Object handler, String location) {
        Call call = CALLS.get(handler);
        Detour detour = DETOURS.get(handler);
        if (call == null || detour == null) {
            return location;
        }
        boolean isRetry = location.equals(BestEffort.field(handler, "toURI").toString());
        BestEffort.setField(handler, "fromURI", call.from);
        BestEffort.setField(handler, "toURI", call.to);
        return isRetry ? call.to.toString() : location;
    }

    /** The handler also redirects a request to its own URL, to retry it after a reset. */
    public static void redirect(Object handler) {
        Call call = CALLS.get(handler);
        if (call != null) {
            BestEffort.run(() -> routeHop(handler, call));
            return;
        }
        BestEffort.run(() -> {
            Url url = urlOf(handler);
            Detour detour = DETOURS.get(handler);
            if (detour != null && Url.parse(endpointUrl(detour)).equals(url)) {
                return;
            }
            DETOURS.remove(handler);
            cover(url);
            Routing.reportIfDirect(Sender.current(), url);
        });
    }

    public static void connected(Object handler, Object operations) {
        Detour detour = DETOURS.get(handler);
        DETOURS.put(operations, detour);
        BestEffort.run(() -> UNWRITTEN.put(
                BestEffort.get(operations, "channel", "pipeline"),
                detour == null ? null : new WeakReference<>(operations)));
    }

    /** Takes a request that Netty is writing. */
    static void onRequest(Object pipeline, Object request) {
        Reference<Object> unwritten = UNWRITTEN.remove(pipeline);
        Object operations = unwritten == null ? null : unwritten.get();
        Detour detour = operations == null ? null : DETOURS.get(operations);
        if (detour != null) {
            Object headers = BestEffort.call(request, "headers");
            BestEffort.call(request, "setUri", detour.sidecar().target());
            Detour.DROPPED_HEADERS.forEach(name -> BestEffort.call(headers, "remove", name));
            BiConsumer<String, String> setHeader = (name, value) -> BestEffort.call(headers, "set", name, value);
            detour.addHeadersAndHost(setHeader);
            // `NettyTimeouts` keeps the client's own from firing.
            if (detour.delegatesFailures()
                    && BestEffort.field(operations, "responseTimeout") instanceof Duration timeout) {
                TimeLimits.ofReads(TimeUnit.MILLISECONDS.convert(timeout)).addHeader(setHeader);
            }
        }
    }

    /** Gives the subscriber an exception in place of a response that stands for one. */
    public static boolean raisesCallError(Object sink, Object operations, Object state) {
        Detour detour = DETOURS.get(operations);
        if (detour == null || !detour.delegatesFailures() || !state.toString().equals("[response_received]")) {
            return false;
        }
        CallError error =
                CallError.of(BestEffort.call(BestEffort.call(operations, "responseHeaders"), "get", CallError.HEADER));
        if (error == null) {
            return false;
        }
        Object channel = BestEffort.call(operations, "channel");
        BestEffort.call(
                sink,
                "error",
                error.toException(message -> BestEffort.create(
                        BestEffort.load(channel, "io.netty.", "handler.timeout.ReadTimeoutException"), message)));
        BestEffort.call(channel, "close");
        return true;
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
            NettyConnections.cover(url.host(), url.port());
        }
    }

    private static Url urlOf(Object handler) {
        return Url.parseWithWebSocket((String) BestEffort.call(BestEffort.field(handler, "toURI"), "toExternalForm"));
    }
}
