package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.jdk.Tasks;
import dev.decree.hook.support.Reflect;
import java.net.URI;
import java.net.URL;
import java.net.URLConnection;
import java.util.List;
import java.util.concurrent.Flow;
import java.util.function.BiPredicate;

/** {@code java.net.http.HttpClient} and {@code HttpURLConnection}. */
public final class JdkClients {
    private JdkClients() {}

    public static List<Rule> rules() {
        return List.of(
                // How many tasks the client starts depends on the network, so it runs outside the command.
                rule(
                        "jdk/internal/net/http/HttpClientFacade",
                        "send(..) | sendAsync(..)",
                        replaceArgument(0, call(JdkClients.class, "markRequest", argument(0))),
                        replaceArgument(1, call(JdkClients.class, "bindBodyHandler", argument(1))),
                        replaceArgument(0, call(JdkRouting.class, "route", THIS, argument(0))),
                        replaceArgument(1, call(JdkRouting.class, "readUnits", argument(0), argument(1))),
                        SUSPENDED),
                rule(
                        "sun/net/www/protocol/http/HttpURLConnection",
                        "<init>(URL, Proxy, Handler)",
                        after(call(JdkClients.class, "markConnection", THIS))));
    }

    /** Returns a marked copy of a request that needs the mark, and any other as it is. */
    public static Object markRequest(Object request) {
        if (request == null) {
            return null;
        }
        URI uri = (URI) Reflect.call(request, "uri");
        if (!CallMark.appliesTo(uri.getScheme(), uri.getHost(), uri.getRawPath())
                && !CallMark.isOwnRead(uri.getScheme(), uri.getHost(), uri.getPort())) {
            return request;
        }
        BiPredicate<String, String> allHeaders = (name, value) -> true;
        Object builder = Reflect.call(request, "newBuilder", request, allHeaders);
        Reflect.call(builder, "setHeader", CallMark.HEADER, CallMark.value());
        return Reflect.call(builder, "build");
    }

    /** Makes the handler, and the subscriber that it returns, receive a streamed body within the command. */
    public static Object bindBodyHandler(Object handler) {
        Scope scope = Tasks.capture("call");
        return Scoped.proxy(
                scope, handler, result -> result instanceof Flow.Subscriber ? Scoped.proxy(scope, result) : result);
    }

    public static void markConnection(Object created) {
        URLConnection connection = (URLConnection) created;
        URL url = connection.getURL();
        if (CallMark.appliesTo(url.getProtocol(), url.getHost(), url.getPath())
                || CallMark.isOwnRead(url.getProtocol(), url.getHost(), url.getPort())) {
            connection.setRequestProperty(CallMark.HEADER, CallMark.value());
        }
    }
}
