package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.ConnectException;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.BiPredicate;

/**
 * Routes and streams the calls of {@code java.net.http.HttpClient}.
 *
 * <p>The client gets a copy of the request with the sidecar's URI. Cookies, authentication, redirects and the response
 * are then given the original again.
 */
public final class JdkRouting {
    private static final String PACKAGE = "jdk/internal/net/http/";

    /** The application's requests, by the URI object of their copies. */
    private static final WeakIdentityMap<Object> ORIGINALS = new WeakIdentityMap<>();

    /** The URI objects of the copies whose timeout the sidecar enforces. */
    private static final WeakIdentityMap<Boolean> DELEGATED = new WeakIdentityMap<>();
    /** The requests that the client must fail. It reports that as it does any other failure. */
    private static final WeakIdentityMap<ConnectException> REFUSED = new WeakIdentityMap<>();

    private JdkRouting() {}

    /** {@link JdkClients} has the rule that calls {@link #route} and {@link #readUnits}. */
    public static List<Rule> rules() {
        Edit originalUri = Redirect.instanceMethod(PACKAGE + "HttpRequestImpl", "uri", JdkRouting.class, "uriOf");
        Edit withoutProxy = Redirect.instanceMethod("java/net/ProxySelector", "select", Routing.class, "selectProxies");
        return List.of(
                rule(PACKAGE + "HttpRequestImpl", withoutProxy).bestEffort(),
                bestEffortRule(
                        PACKAGE + "HttpRequestImpl",
                        "timeout()",
                        replaceResult(call(JdkRouting.class, "chooseTimeout", field("uri")))),
                bestEffortRule(
                        PACKAGE + "MultiExchange",
                        "requestFilters(HttpRequestImpl)",
                        before(call(JdkRouting.class, "failIfRefused", field("userRequest"))),
                        before(call(JdkRouting.class, "failIfRefused", argument(0)))),
                rule(PACKAGE + "AuthenticationFilter", originalUri).bestEffort(),
                rule(PACKAGE + "CookieFilter", originalUri).bestEffort(),
                rule(PACKAGE + "RedirectFilter", originalUri).bestEffort(),
                bestEffortRule(
                        PACKAGE + "HttpResponseImpl", "uri()", replaceResult(call(JdkRouting.class, "restoreUri"))),
                bestEffortRule(
                        PACKAGE + "HttpResponseImpl",
                        "request()",
                        replaceResult(call(JdkRouting.class, "restoreRequest"))),
                bestEffortRule(
                        PACKAGE + "Exchange",
                        "readBodyAsync(BodyHandler)",
                        replaceResult(call(JdkRouting.class, "afterLastUnit", argument(0)))),
                bestEffortRule(
                        PACKAGE + "ResponseSubscribers$HttpResponseInputStream",
                        "available()",
                        returnIf(
                                call(JdkRouting.class, "readsUnits", field("subscription")),
                                call(JdkRouting.class, "remaining", field("currentBuffer")))));
    }

    /** Returns the request that the client sends in place of the application's. */
    public static Object route(Object client, Object request) {
        if (request == null) {
            return null;
        }
        Sender sender = Sender.current();
        Object sent = sender == null ? request : routeInCommand(sender, client, request);
        JdkRedirects.noteSender(sent, sender);
        return sent;
    }

    private static Object routeInCommand(Sender sender, Object client, Object request) {
        if (!sender.recordsAll()) {
            boolean acceptsStream = !sender.isTelemetry() && Routing.acceptsStream(urlOf(request));
            return acceptsStream ? build(copy(request, (name, value) -> true)) : routeHop(sender, client, request);
        }
        // Other threads may send the same object, and the hook has notes on it. A WebSocket's is the client's own.
        Object own = isUpgrade(request) ? request : Reflect.call(copy(request, (name, value) -> true), "build");
        return routeHop(sender, client, own);
    }

    /** Returns a copy for the sidecar, or the request itself if that stays direct or is refused. */
    static Object routeHop(Sender sender, Object client, Object request) {
        try {
            Object routed = Routing.route(
                    sender,
                    urlOf(request),
                    !isUpgrade(request),
                    detour -> reroute(request, detour.through(() -> proxyOf(client, request))));
            return routed == null ? request : routed;
        } catch (ConnectException refusal) {
            REFUSED.put(request, refusal);
            return request;
        }
    }

    public static void failIfRefused(Object request) throws ConnectException {
        ConnectException refusal = request == null ? null : REFUSED.remove(request);
        if (refusal != null) {
            throw refusal;
        }
    }

    static boolean isRefused(Object request) {
        return REFUSED.get(request) != null;
    }

    private static Object reroute(Object request, Detour detour) {
        Object builder =
                copy(request, (name, value) -> Detour.DROPPED_HEADERS.stream().noneMatch(name::equalsIgnoreCase));
        BiConsumer<String, String> setHeader = (name, value) -> Reflect.call(builder, "setHeader", name, value);
        URI uri = URI.create(detour.sidecar().toString());
        Reflect.call(builder, "uri", uri);
        Reflect.call(builder, "version", http11(request));
        detour.addHeaders(setHeader);
        if (detour.delegatesFailures()) {
            if (((Optional<?>) Reflect.call(request, "timeout")).orElse(null) instanceof Duration timeout) {
                TimeLimits.ofHead(Math.max(1, TimeUnit.MILLISECONDS.convert(timeout)))
                        .addHeader(setHeader);
            }
            DELEGATED.put(uri, true);
        }
        ORIGINALS.put(uri, request);
        return build(builder);
    }

    private static String proxyOf(Object client, Object request) {
        Proxy proxy = Proxies.select(selectorOf(client), (URI) Reflect.call(request, "uri"));
        return Proxies.describe(proxy, headerOf(request, "Proxy-Authorization"));
    }

    /** Returns null if the client uses no proxies. */
    static ProxySelector selectorOf(Object client) {
        Optional<?> configured = (Optional<?>) BestEffort.call(client, "proxy");
        return configured.isPresent() ? (ProxySelector) configured.get() : ProxySelector.getDefault();
    }

    public static Optional<?> chooseTimeout(Optional<?> timeout, URI uri) {
        return isDelegated(uri) ? Optional.empty() : timeout;
    }

    /** Returns whether this URI object, which may be null, belongs to a call that generator 8 has routed. */
    static boolean isDelegated(Object uri) {
        return uri != null && DELEGATED.get(uri) != null;
    }

    /** The client would otherwise ask the sidecar for an upgrade to HTTP/2. */
    static Object http11(Object request) {
        try {
            Class<?> version = Class.forName(
                    "java.net.http.HttpClient$Version", true, request.getClass().getClassLoader());
            return version.getField("HTTP_1_1").get(null);
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException(error);
        }
    }

    private static Object copy(Object request, BiPredicate<String, String> keepsHeader) {
        return Reflect.call(request, "newBuilder", request, keepsHeader);
    }

    private static Object build(Object builder) {
        Reflect.call(builder, "setHeader", Routing.ACCEPT_STREAM, "1");
        return Reflect.call(builder, "build");
    }

    /** Takes the result of {@link #route}. */
    public static Object readUnits(Object request, Object handler) {
        if (request == null || handler == null) {
            return handler;
        }
        // From generator 8 on, a redirect may lead any request to the sidecar.
        boolean recordsAll = Refusals.command() != null;
        return recordsAll || Routing.acceptsStream(urlOf(request))
                ? UnitBodyHandler.wrap(handler, recordsAll)
                : handler;
    }

    public static CompletableFuture<Object> afterLastUnit(CompletableFuture<Object> body, Object handler) {
        return UnitBodyHandler.afterLastUnit(body, handler);
    }

    public static boolean readsUnits(Object subscription) {
        return subscription instanceof UnitSubscriber;
    }

    /** See {@link UnitInputStream#available}. */
    public static int remaining(ByteBuffer unit) {
        return unit == null ? 0 : unit.remaining();
    }

    public static URI uriOf(Object request) {
        return restoreUri((URI) Reflect.call(request, "uri"));
    }

    public static URI restoreUri(URI uri) {
        Object original = uri == null ? null : ORIGINALS.get(uri);
        return original == null ? uri : (URI) Reflect.call(original, "uri");
    }

    public static Object restoreRequest(Object request) {
        Object uri = request == null ? null : Reflect.call(request, "uri");
        Object original = uri == null ? null : ORIGINALS.get(uri);
        return original == null ? request : original;
    }

    static Url urlOf(Object request) {
        return Url.parse(Reflect.call(request, "uri").toString());
    }

    private static boolean isUpgrade(Object request) {
        return headerOf(request, "Upgrade") != null || headerOf(request, "Sec-WebSocket-Key") != null;
    }

    /** Returns the first value of a request's or a response's header, or null. */
    static Object headerOf(Object message, String name) {
        return ((Optional<?>) Reflect.call(Reflect.call(message, "headers"), "firstValue", name)).orElse(null);
    }
}
