package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Reflect;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.List;

/** Apache HttpClient 4, and the classic and asynchronous clients of version 5. */
public final class ApacheClients {
    private static final String ASYNC_CLIENT = "org/apache/hc/client5/http/impl/async/InternalAbstractHttpAsyncClient";

    private ApacheClients() {}

    public static List<Rule> rules() {
        return List.of(
                rule(
                        "org/apache/http/impl/DefaultBHttpClientConnection",
                        "sendRequestHeader(HttpRequest)",
                        before(call(ApacheClients.class, "markVersion4", THIS, argument(0)))),
                rule(
                        "org/apache/hc/core5/http/impl/io/DefaultBHttpClientConnection",
                        "sendRequestHeader(ClassicHttpRequest)",
                        before(call(ApacheClients.class, "markClassic", THIS, argument(0)))),
                rule(
                        ASYNC_CLIENT,
                        "doExecute(..)",
                        replaceArgument(5, call(ApacheClients.class, "bindCallback", argument(5)))),
                rule(
                        ASYNC_CLIENT,
                        "executeImmediate(..)",
                        before(call(ApacheClients.class, "markAsync", argument(0)))));
    }

    public static void markVersion4(Object connection, Object request) {
        if (Reflect.call(connection, "getRemoteAddress") instanceof InetAddress host) {
            InetSocketAddress address =
                    new InetSocketAddress(host, (Integer) Reflect.call(connection, "getRemotePort"));
            markOnConnection(request, Reflect.get(request, "getRequestLine", "getUri"), address);
        }
    }

    public static void markClassic(Object connection, Object request) {
        markOnConnection(request, Reflect.call(request, "getPath"), Reflect.call(connection, "getRemoteAddress"));
    }

    private static void markOnConnection(Object request, Object path, Object address) {
        if ((CallMark.hasMarkedPath(path) && CallMark.isLocal(address)) || CallMark.isOwnRead(address)) {
            mark(request);
        }
    }

    /** A retry passes through here again, on a thread of the client. It keeps the mark of its first attempt. */
    public static void markAsync(Object request) {
        Object authority = Reflect.call(request, "getAuthority");
        Object host = authority == null ? null : Reflect.call(authority, "getHostName");
        boolean isRetry = Scopes.marked() == null && Reflect.call(request, "getFirstHeader", CallMark.HEADER) != null;
        Object scheme = Reflect.call(request, "getScheme");
        boolean isOwnRead =
                host != null && CallMark.isOwnRead(scheme, host, (Integer) Reflect.call(authority, "getPort"));
        if (isOwnRead || (!isRetry && CallMark.appliesTo(scheme, host, Reflect.call(request, "getPath")))) {
            mark(request);
        }
    }

    public static Object bindCallback(Object callback) {
        Scope scope = Scopes.marked();
        return scope == null ? callback : Scoped.proxy(scope.fork("call/apache"), callback);
    }

    private static void mark(Object request) {
        Reflect.call(request, "setHeader", CallMark.HEADER, CallMark.value());
    }
}
