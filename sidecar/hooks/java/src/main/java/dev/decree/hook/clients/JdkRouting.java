package dev.decree.hook.clients;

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
import dev.decree.hook.command.Command;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.URI;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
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

    private JdkRouting() {}

    /** {@link JdkClients} has the rule that calls {@link #route} and {@link #readUnits}. */
    public static List<Rule> rules() {
        Edit originalUri = Redirect.instanceMethod(PACKAGE + "HttpRequestImpl", "uri", JdkRouting.class, "uriOf");
        Edit withoutProxy = Redirect.instanceMethod("java/net/ProxySelector", "select", Routing.class, "selectProxies");
        return List.of(
                rule(PACKAGE + "HttpRequestImpl", withoutProxy).bestEffort(),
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
    public static Object route(Object request) {
        if (request == null) {
            return null;
        }
        Command command = Routing.caller();
        Object sent = command == null ? request : routeInCommand(command, request);
        JdkRedirects.noteSender(sent, command);
        return sent;
    }

    private static Object routeInCommand(Command command, Object request) {
        Url url = urlOf(request);
        if (Routing.acceptsStream(url)) {
            return build(copy(request, (name, value) -> true));
        }
        boolean isUpgrade = hasHeader(request, "Upgrade") || hasHeader(request, "Sec-WebSocket-Key");
        Object routed = Routing.route(command, url, !isUpgrade, detour -> reroute(request, detour));
        return routed == null ? request : routed;
    }

    private static Object reroute(Object request, Detour detour) {
        Object builder =
                copy(request, (name, value) -> Detour.DROPPED_HEADERS.stream().noneMatch(name::equalsIgnoreCase));
        URI uri = URI.create(detour.sidecar().toString());
        Reflect.call(builder, "uri", uri);
        Reflect.call(builder, "version", http11(request));
        detour.addHeaders((name, value) -> Reflect.call(builder, "setHeader", name, value));
        ORIGINALS.put(uri, request);
        return build(builder);
    }

    /** The client would otherwise ask the sidecar for an upgrade to HTTP/2. */
    private static Object http11(Object request) {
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
        boolean acceptsStream = request != null && handler != null && Routing.acceptsStream(urlOf(request));
        return acceptsStream ? UnitBodyHandler.wrap(handler) : handler;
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

    private static boolean hasHeader(Object request, String name) {
        return ((Optional<?>) Reflect.call(Reflect.call(request, "headers"), "firstValue", name)).isPresent();
    }
}
