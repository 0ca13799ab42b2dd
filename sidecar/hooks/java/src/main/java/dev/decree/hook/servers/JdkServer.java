package dev.decree.hook.servers;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;
import static dev.decree.hook.handlers.HandlerCalls.inHandler;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.handlers.HandlerCalls;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.channels.SocketChannel;
import java.util.List;
import java.util.Map;

/**
 * The server of the module {@code jdk.httpserver}. Requests are known by their connection.
 *
 * <p>A handler lasts until the first filter has returned and the exchange is closed.
 */
public final class JdkServer {
    private static final String PACKAGE = "sun/net/httpserver/";

    /** The server's event loop, which also runs the handlers unless the application sets an executor. */
    private static final String DISPATCHER_THREAD = "HTTP-Dispatcher";

    private record Exchange(Object connection, SocketChannel channel) {
        int clientPort() {
            return channel.socket().getPort();
        }
    }

    /** The exchange whose request this thread is reading. */
    private static final ThreadLocal<Exchange> EXCHANGE = new ThreadLocal<>();

    private JdkServer() {}

    public static List<Rule> rules() {
        return List.of(
                rule(
                        PACKAGE + "ServerImpl$Exchange",
                        "run()",
                        before(call(JdkServer.class, "beginExchange", field("connection"), field("chan")))),
                rule(
                        PACKAGE + "Request",
                        "headers()",
                        replaceResult(
                                call(JdkServer.class, "takeHeader", field("startLine"), field("is"), field("os")))),
                rule(
                        "com/sun/net/httpserver/Filter$Chain",
                        "doFilter(HttpExchange)",
                        inHandler(call(JdkServer.class, "enterCall")),
                        scoped(call(JdkServer.class, "enterFilter"))),
                rule(PACKAGE + "HttpConnection", "close()", before(call(Requests.class, "disconnect", THIS))),
                rule(
                        PACKAGE + "ServerImpl",
                        "responseCompleted(HttpConnection) | closeConnection(HttpConnection)",
                        before(call(Requests.class, "end", argument(0)))));
    }

    public static void beginExchange(Object connection, SocketChannel channel) {
        EXCHANGE.set(new Exchange(connection, channel));
    }

    /**
     * Removes the hook's headers. The hook responds here, because the server would reject a path without a context.
     *
     * @throws IOException after such a response, so that the server closes the connection
     */
    public static Map<?, ?> takeHeader(Map<?, ?> headers, String requestLine, InputStream input, OutputStream output)
            throws IOException {
        Exchange exchange = EXCHANGE.get();
        if (exchange == null) {
            return headers;
        }
        Object connection = exchange.connection();
        Requests.begin(connection, first(headers.remove(HookHeader.NAME)));
        Requests.noteRoutes(connection, first(headers.remove(HookHeader.ROUTES)));
        Requests.admit(connection, JdkServer::isWorkerThread, exchange::clientPort, () -> requestLine);
        Reply reply = Requests.reply(connection);
        if (reply != null) {
            RawBody.discard(input, first(headers.get("content-length")), first(headers.get("transfer-encoding")));
            output.write(reply.toBytes());
            output.flush();
            throw new IOException("Decree's hook has responded");
        }
        return headers;
    }

    /** The first filter's call includes all others. */
    public static void enterCall() {
        Exchange exchange = EXCHANGE.get();
        HandlerCalls.enter(exchange == null ? null : Requests.handler(exchange.connection()));
    }

    /** Only the first filter enters the request's scope. A later one may run in a task that has its own. */
    public static void enterFilter() {
        Exchange exchange = EXCHANGE.get();
        EXCHANGE.remove();
        if (exchange == null) {
            Scopes.enter(Scopes.marked());
        } else {
            Requests.enter(exchange.connection());
        }
    }

    private static boolean isWorkerThread() {
        return !Thread.currentThread().getName().equals(DISPATCHER_THREAD);
    }

    private static String first(Object headerValues) {
        return headerValues instanceof List<?> values ? (String) values.get(0) : null;
    }
}
