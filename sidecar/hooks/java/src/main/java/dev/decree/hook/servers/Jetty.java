package dev.decree.hook.servers;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.optionalRule;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;
import static dev.decree.hook.handlers.HandlerCalls.inHandler;
import static dev.decree.hook.handlers.HandlerCalls.notingFailure;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Operand;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.jdk.Tasks;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.Reflect;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.channels.SocketChannel;
import java.util.ArrayList;
import java.util.List;
import java.util.function.BooleanSupplier;

/**
 * Jetty 9.4 to 12. Requests are known by their {@code HttpConnection}.
 *
 * <p>A request's headers are immutable from Jetty 10 on, so the hook drops its own as it leaves the parser.
 *
 * <p>A handler lasts until Jetty has completed the request and every dispatch has returned.
 */
public final class Jetty {
    private static final String SERVER = "org/eclipse/jetty/server/";
    /** The field through which an inner class refers to its outer object. */
    private static final Operand OUTER = field("this$0");

    private Jetty() {}

    public static List<Rule> rules() {
        List<Rule> rules = new ArrayList<>(rulesUpTo11());
        rules.addAll(rulesFrom12());
        rules.add(optionalRule(
                "org/eclipse/jetty/io/AbstractConnection",
                "onClose(..)",
                before(call(Requests.class, "disconnect", THIS))));
        for (String servletPackage : List.of("server", "ee8/nested", "ee9/nested", "ee10/servlet", "ee11/servlet")) {
            String asyncContext = String.join("/", "org/eclipse/jetty", servletPackage, "AsyncContextState");
            rules.add(rule(asyncContext, "start(Runnable)", Tasks.BIND_RUNNABLE));
        }
        for (String servletPackage : List.of("servlet", "ee8/servlet", "ee9/servlet", "ee10/servlet", "ee11/servlet")) {
            String holder = String.join("/", "org/eclipse/jetty", servletPackage, "ServletHolder");
            rules.add(optionalRule(holder, "handle(..)", notingFailure()));
        }
        return rules;
    }

    /** Jetty 12 has classes of the same names as the optional ones here. */
    private static List<Rule> rulesUpTo11() {
        Operand connection = field("_httpConnection");
        Advice takeHeader = skipIf(call(Jetty.class, "takeHeader", connection, argument(0)));
        Advice inChannel = scoped(call(Jetty.class, "enterChannel", THIS));
        Advice admit = before(call(Jetty.class, "admitOnChannel", THIS));
        Advice inCall = inHandler(call(Jetty.class, "enterChannelCall", THIS));
        Advice respond = skipIf(call(Jetty.class, "respondOnChannel", argument(0)));
        return List.of(
                rule(SERVER + "HttpChannelOverHttp", "parsedHeader(HttpField)", takeHeader),
                rule(SERVER + "HttpChannelOverHttp", "recycle()", before(call(Requests.class, "end", connection))),
                rule(SERVER + "HttpChannel", "handle()", admit, inCall, inChannel)
                        .optional(),
                rule(SERVER + "Server", "handle(HttpChannel)", respond, notingFailure())
                        .optional());
    }

    private static List<Rule> rulesFrom12() {
        String stream = SERVER + "internal/HttpConnection$HttpStreamOverHTTP1";
        String state = SERVER + "internal/HttpChannelState";
        Advice inChannel = scoped(call(Jetty.class, "enterChannel", THIS));
        Advice inCall = inHandler(call(Jetty.class, "enterChannelCall", THIS));
        Advice bindDemand = replaceArgument(0, call(Jetty.class, "bindDemand", argument(0)));
        Advice respond = returnIf(
                call(Jetty.class, "hasReply", argument(0)),
                call(Jetty.class, "respond", argument(0), argument(1), argument(2)));
        return List.of(
                rule(stream, "parsedHeader(HttpField)", skipIf(call(Jetty.class, "takeHeader", OUTER, argument(0)))),
                rule(stream, "succeeded() | failed(Throwable)", before(call(Requests.class, "end", OUTER))),
                rule(
                        state + "$HandlerInvoker",
                        "run()",
                        before(call(Jetty.class, "admit", OUTER)),
                        inHandler(call(Jetty.class, "enterHandlerCall", OUTER)),
                        scoped(call(Jetty.class, "enterHandler", OUTER))),
                rule(state + "$ChannelRequest", "demand(Runnable)", bindDemand),
                rule(SERVER + "Server", "handle(Request, Response, Callback)", respond, notingFailure())
                        .optional(),
                // An asynchronous servlet is dispatched again through these.
                rule("org/eclipse/jetty/ee8/nested/HttpChannel", "handle()", inCall, inChannel),
                rule("org/eclipse/jetty/ee9/nested/HttpChannel", "handle()", inCall, inChannel),
                rule("org/eclipse/jetty/ee10/servlet/ServletChannel", "handle()", inCall, inChannel),
                rule("org/eclipse/jetty/ee11/servlet/ServletChannel", "handle()", inCall, inChannel));
    }

    /** Returns whether the field is one of the hook's headers. */
    public static boolean takeHeader(Object connection, Object field) {
        String name = (String) Reflect.call(field, "getName");
        if (HookHeader.ROUTES.equalsIgnoreCase(name)) {
            Requests.noteRoutes(connection, Reflect.call(field, "getValue"));
            return true;
        }
        boolean isHookHeader = HookHeader.NAME.equalsIgnoreCase(name);
        Requests.begin(connection, isHookHeader ? Reflect.call(field, "getValue") : null);
        return isHookHeader;
    }

    /** Up to Jetty 11, a request is always handled on a thread that may block. */
    public static void admitOnChannel(Object channel) {
        Object connection = connectionOfChannel(channel);
        Requests.admit(connection, () -> true, () -> clientPort(connection), () -> requestLine(channel));
    }

    /** Jetty 12 runs handlers on its selector threads if they all declare that they do not block. */
    public static void admit(Object channelState) {
        Object connection = connectionOf(channelState);
        BooleanSupplier mayWait = () -> Reflect.get(channelState, "getServer", "getInvocationType")
                .toString()
                .equals("BLOCKING");
        Requests.admit(connection, mayWait, () -> clientPort(connection), () -> requestLine(channelState));
    }

    public static void enterChannelCall(Object channel) {
        Requests.enterCall(connectionOfChannel(channel));
    }

    public static void enterHandlerCall(Object channelState) {
        Requests.enterCall(connectionOf(channelState));
    }

    public static void enterChannel(Object channel) {
        Requests.enter(connectionOfChannel(channel));
    }

    public static void enterHandler(Object channelState) {
        Requests.enter(connectionOf(channelState));
    }

    /** Returns whether the hook has responded. */
    public static boolean respondOnChannel(Object channel) {
        Reply reply = Requests.reply(connectionOfChannel(channel));
        if (reply != null) {
            Object request = Reflect.call(channel, "getRequest");
            discard((InputStream) Reflect.call(request, "getInputStream"));
            reply.setOn(Reflect.call(channel, "getResponse"));
            Reflect.call(request, "setHandled", true);
        }
        return reply != null;
    }

    public static boolean hasReply(Object request) {
        return Requests.reply(connectionOf(request)) != null;
    }

    /** Returns true, which tells Jetty that the request was handled. */
    public static boolean respond(Object request, Object response, Object callback) {
        Reply reply = Requests.reply(connectionOf(request));
        Reflect.call(response, "setStatus", reply.status);
        Object headers = Reflect.call(response, "getHeaders");
        reply.headers.forEach((name, value) -> Reflect.call(headers, "put", name, value));
        // This static method of `Content.Source` discards the body without blocking, and then completes the callback.
        Reflect.call(request, "consumeAll", request, callback);
        return true;
    }

    /** The callback runs when more of the body arrives. Jetty picks its thread by the interfaces that it implements. */
    public static Object bindDemand(Runnable callback) {
        return Scoped.proxy(Scopes.continuation(), callback);
    }

    private static void discard(InputStream body) {
        try {
            body.transferTo(OutputStream.nullOutputStream());
        } catch (IOException ignored) {
            // The connection has failed, which Jetty finds out when it responds.
        }
    }

    private static String requestLine(Object channelOrState) {
        Object request = BestEffort.call(channelOrState, "getRequest");
        return BestEffort.call(request, "getMethod") + " " + BestEffort.get(request, "getHttpURI", "getPath");
    }

    private static int clientPort(Object connection) {
        Object transport = Reflect.get(connection, "getEndPoint", "getTransport");
        try {
            return transport instanceof SocketChannel channel ? Requests.portOf(channel.getRemoteAddress()) : 0;
        } catch (IOException error) {
            // Jetty has closed the connection, and reports that itself.
            return 0;
        }
    }

    private static Object connectionOfChannel(Object channel) {
        return Reflect.get(channel, "getEndPoint", "getConnection");
    }

    private static Object connectionOf(Object requestOrChannelState) {
        return Reflect.get(requestOrChannelState, "getConnectionMetaData", "getConnection");
    }
}
