package dev.decree.hook.servers;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.Scopes;
import java.io.IOException;
import java.io.OutputStream;
import java.util.List;
import java.util.Map;

/** The server of the module {@code jdk.httpserver}. Requests are known by their connection. */
public final class JdkServer {
    private static final String PACKAGE = "sun/net/httpserver/";

    /** The connection whose request this thread is reading. */
    private static final ThreadLocal<Object> CONNECTION = new ThreadLocal<>();

    private JdkServer() {}

    public static List<Rule> rules() {
        return List.of(
                rule(
                        PACKAGE + "ServerImpl$Exchange",
                        "run()",
                        before(call(JdkServer.class, "beginExchange", field("connection")))),
                rule(PACKAGE + "Request", "headers()", replaceResult(call(JdkServer.class, "takeHeader", field("os")))),
                rule(
                        "com/sun/net/httpserver/Filter$Chain",
                        "doFilter(HttpExchange)",
                        scoped(call(JdkServer.class, "enterFilter"))),
                rule(
                        PACKAGE + "ServerImpl",
                        "responseCompleted(HttpConnection) | closeConnection(HttpConnection)",
                        before(call(Requests.class, "end", argument(0)))));
    }

    public static void beginExchange(Object connection) {
        CONNECTION.set(connection);
    }

    /**
     * Removes the header. The hook responds here, because the server would reject a path without a context.
     *
     * @throws IOException after such a response, so that the server closes the connection
     */
    public static Map<?, ?> takeHeader(Map<?, ?> headers, OutputStream output) throws IOException {
        Object connection = CONNECTION.get();
        Requests.begin(connection, headers.remove(HookHeader.NAME) instanceof List<?> values ? values.get(0) : null);
        Reply reply = Requests.reply(connection);
        if (reply != null) {
            output.write(reply.toBytes());
            output.flush();
            throw new IOException("Decree's hook has responded");
        }
        return headers;
    }

    /** Only the first filter enters the request's scope. A later one may run in a task that has its own. */
    public static void enterFilter() {
        Object connection = CONNECTION.get();
        CONNECTION.remove();
        Scopes.enter(connection == null ? Scopes.current() : Requests.scope(connection));
    }
}
