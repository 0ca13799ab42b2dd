package dev.decree.hook.servers;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Operand;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.clients.NettyClients;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;

/**
 * Servers on Netty 4.1 and 4.2, such as those of Reactor Netty (Spring WebFlux) and Vert.x (Quarkus). Requests are
 * known by their channel's pipeline.
 *
 * <p>One thread serves many channels, so each event enters its own channel's scope.
 */
public final class Netty {
    private static final String CONTEXT = "io/netty/channel/AbstractChannelHandlerContext";

    private static final InstanceOf REQUEST = new InstanceOf("io.netty.handler.codec.http.HttpRequest");
    private static final InstanceOf LAST_CONTENT = new InstanceOf("io.netty.handler.codec.http.LastHttpContent");
    private static final InstanceOf REFERENCE_COUNTED = new InstanceOf("io.netty.util.ReferenceCounted");

    /** The pipelines on which the hook has responded. What remains of their request is dropped. */
    private static final WeakIdentityMap<Boolean> ANSWERED = new WeakIdentityMap<>();

    private Netty() {}

    public static List<Rule> rules() {
        Operand pipeline = field("pipeline");
        Advice intercept = returnIf(
                call(Netty.class, "intercept", pipeline, argument(0)), call(Netty.class, "drop", THIS, argument(0)));
        Advice inChannel = scoped(call(Netty.class, "enter", pipeline));
        return List.of(
                rule(CONTEXT, "fireChannelRead(Object)", intercept, inChannel),
                rule(CONTEXT, "fireChannelReadComplete() | fireExceptionCaught(Throwable)", inChannel),
                rule(CONTEXT, "fireChannelInactive()", inChannel, before(call(Requests.class, "end", pipeline))),
                rule(
                        CONTEXT,
                        "write(Object, boolean, ChannelPromise)",
                        before(call(Netty.class, "onWrite", pipeline, argument(0)))));
    }

    /** Removes the header as a request leaves the decoder. Returns whether the message is not for the application. */
    public static boolean intercept(Object pipeline, Object message) {
        if (REQUEST.matches(message)) {
            Object headers = Reflect.call(message, "headers");
            Object value = Reflect.call(headers, "get", HookHeader.NAME);
            if (value != null) {
                Reflect.call(headers, "remove", HookHeader.NAME);
            }
            Requests.begin(pipeline, value);
            Reply reply = Requests.reply(pipeline);
            if (reply != null) {
                respond(pipeline, reply);
            }
        }
        return ANSWERED.get(pipeline) != null;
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
        Scopes.enter(scope == null ? NettyClients.scopeOf(pipeline) : scope);
    }

    public static void onWrite(Object pipeline, Object message) {
        if (REQUEST.matches(message)) {
            NettyClients.onRequest(pipeline, message);
        } else if (LAST_CONTENT.matches(message)) {
            Requests.end(pipeline);
        }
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
