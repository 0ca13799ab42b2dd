package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;

/**
 * Clients on Netty, such as Reactor Netty's (Spring's {@code WebClient}) and Vert.x's.
 *
 * <p>A channel belongs to the command that last wrote a request to it, so the response continues in that command.
 */
public final class NettyClients {
    private static final String REACTOR = "reactor/netty/http/client/HttpClientConnect";

    private static final WeakIdentityMap<Scope> BY_PIPELINE = new WeakIdentityMap<>();
    private static final WeakIdentityMap<Scope> BY_REACTOR_HANDLER = new WeakIdentityMap<>();

    private NettyClients() {}

    /** Reactor writes a request when it gets a connection, which another command may just have released. */
    public static List<Rule> rules() {
        return List.of(
                rule(REACTOR + "$HttpClientHandler", "<init>(..)", after(call(NettyClients.class, "subscribe", THIS))),
                rule(
                        REACTOR + "$HttpIOHandlerObserver",
                        "onStateChange(..)",
                        scoped(call(NettyClients.class, "enter", field("handler")))));
    }

    public static void subscribe(Object handler) {
        BY_REACTOR_HANDLER.put(handler, Scopes.continuation());
    }

    public static void enter(Object handler) {
        Scopes.enter(BY_REACTOR_HANDLER.get(handler));
    }

    /** Marks a request that is being written, and binds its channel to the current command. */
    public static void onRequest(Object pipeline, Object request) {
        BY_PIPELINE.put(pipeline, Scopes.continuation());
        ReactorRouting.onRequest(pipeline, request);
        NettyTimeouts.onRequest(pipeline, request);
        NettyConnections.onRequest(pipeline, request);
        Object address = Reflect.get(pipeline, "channel", "remoteAddress");
        boolean isForSidecar = CallMark.hasMarkedPath(Reflect.call(request, "uri")) && CallMark.isLocal(address);
        if (isForSidecar || CallMark.isOwnRead(address)) {
            Reflect.call(Reflect.call(request, "headers"), "set", CallMark.HEADER, CallMark.value());
        }
    }

    /** Returns the scope in which a client's channel receives its response, or null. */
    public static Scope scopeOf(Object pipeline) {
        return BY_PIPELINE.get(pipeline);
    }
}
