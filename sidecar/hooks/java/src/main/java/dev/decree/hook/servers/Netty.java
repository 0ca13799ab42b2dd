package dev.decree.hook.servers;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;
import static dev.decree.hook.handlers.HandlerCalls.inHandler;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Operand;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.clients.NettyClients;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.handlers.Handler;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;
import java.util.concurrent.Executor;

/**
 * Servers on Netty 4.1 and 4.2, such as those of Reactor Netty (Spring WebFlux) and Vert.x (Quarkus). Requests are
 * known by their channel's pipeline.
 *
 * <p>One thread serves many channels, so each event enters its own channel's scope.
 *
 * <p>Netty has no call that spans a request. A handler lasts until the response's last part is written or the channel
 * closes, and until the event loop has finished the event or task that it is running at that moment.
 */
public final class Netty {
    private static final String CONTEXT = "io/netty/channel/AbstractChannelHandlerContext";
    private static final int SWITCHING_PROTOCOLS = 101;

    private static final InstanceOf REQUEST = new InstanceOf("io.netty.handler.codec.http.HttpRequest");
    private static final InstanceOf RESPONSE = new InstanceOf("io.netty.handler.codec.http.HttpResponse");
    private static final InstanceOf CONTENT = new InstanceOf("io.netty.handler.codec.http.HttpContent");
    private static final InstanceOf LAST_CONTENT = new InstanceOf("io.netty.handler.codec.http.LastHttpContent");
    private static final InstanceOf REFERENCE_COUNTED = new InstanceOf("io.netty.util.ReferenceCounted");

    /** The pipelines on which the hook has responded. Whatever else arrives on them is dropped. */
    private static final WeakIdentityMap<Boolean> ANSWERED = new WeakIdentityMap<>();

    private Netty() {}

    public static List<Rule> rules() {
        Operand pipeline = field("pipeline");
        Advice intercept = returnIf(
                call(Netty.class, "intercept", pipeline, argument(0)), call(Netty.class, "drop", THIS, argument(0)));
        Advice inChannel = scoped(call(Netty.class, "enter", pipeline));
        Advice inCall = inHandler(call(Requests.class, "enterCall", pipeline));
        return List.of(
                rule(CONTEXT, "fireChannelRead(Object)", intercept, inCall, inChannel),
                rule(CONTEXT, "fireChannelReadComplete() | fireExceptionCaught(Throwable)", inChannel),
                rule(CONTEXT, "fireChannelInactive()", inChannel, before(call(Netty.class, "end", pipeline))),
                rule(
                        CONTEXT,
                        "write(Object, boolean, ChannelPromise)",
                        before(call(Netty.class, "onWrite", pipeline, argument(0)))));
    }

    /** Removes the headers as a request leaves the decoder. Returns whether the message is not for the application. */
    public static boolean intercept(Object pipeline, Object message) {
        if (ANSWERED.get(pipeline) != null) {
            return true;
        }
        boolean isRequest = REQUEST.matches(message);
        if (isRequest) {
            takeHeader(pipeline, message);
        }
        Reply reply = isRequest || CONTENT.matches(message) ? Requests.reply(pipeline) : null;
        if (reply == null) {
            return false;
        }
        if (!reply.isRefusal() || LAST_CONTENT.matches(message)) {
            respond(pipeline, reply);
        } else {
            // The server's handlers have seen no request, so they may not ask for the rest of its body.
            Reflect.get(pipeline, "firstContext", "read");
        }
        return true;
    }

    private static void takeHeader(Object pipeline, Object request) {
        Object headers = Reflect.call(request, "headers");
        Object value = Reflect.call(headers, "get", HookHeader.NAME);
        Object routes = Reflect.call(headers, "get", HookHeader.ROUTES);
        if (routes != null) {
            Reflect.call(headers, "remove", HookHeader.ROUTES);
        }
        Requests.begin(pipeline, value);
        if (value != null) {
            Reflect.call(headers, "remove", HookHeader.NAME);
            Requests.noteRoutes(pipeline, routes);
            Requests.admit(
                    pipeline,
                    () -> false,
                    () -> Requests.portOf(Reflect.get(pipeline, "channel", "remoteAddress")),
                    () -> BestEffort.call(request, "method") + " " + BestEffort.call(request, "uri"));
        }
    }

    /** Releases a message, and returns the context as {@code fireChannelRead} does. */
    public static Object drop(Object context, Object message) {
        if (REFERENCE_COUNTED.matches(message)) {
            Reflect.call(message, "release");
        }
        return context;
    }

    public static void enter(Object pipeline) {
        Scope scope = Requests.scope(pipeline);
        Scopes.enterRequest(scope == null ? NettyClients.scopeOf(pipeline) : scope, Requests.readClock(pipeline));
    }

    public static void onWrite(Object pipeline, Object message) {
        if (REQUEST.matches(message)) {
            NettyClients.onRequest(pipeline, message);
        } else if (LAST_CONTENT.matches(message) && !isInterimOfHandler(pipeline, message)) {
            end(pipeline);
        }
    }

    /** Ends the request. Its handler ends in a new task, so that the rest of the running one still counts. */
    public static void end(Object pipeline) {
        Handler handler = Requests.detach(pipeline);
        if (handler == null) {
            return;
        }
        try {
            ((Executor) Reflect.get(pipeline, "channel", "eventLoop")).execute(handler::complete);
        } catch (RuntimeException error) {
            // The event loop is full or has shut down.
            handler.complete();
        }
    }

    /** Returns whether the message is a response such as {@code 100 Continue}, and the request is tracked. */
    private static boolean isInterimOfHandler(Object pipeline, Object message) {
        if (!RESPONSE.matches(message) || Requests.handler(pipeline) == null) {
            return false;
        }
        int status = (Integer) Reflect.get(message, "status", "code");
        return status < 200 && status != SWITCHING_PROTOCOLS;
    }

    /** Writes past the server's handlers, which have seen no request. */
    private static void respond(Object pipeline, Reply reply) {
        ANSWERED.put(pipeline, true);
        Object context = Reflect.call(pipeline, "firstContext");
        Object buffer = Reflect.get(context, "alloc", "buffer");
        Reflect.call(buffer, "writeBytes", (Object) reply.toBytes());
        Reflect.call(context, "writeAndFlush", buffer);
        Reflect.call(context, "close");
    }
}
