package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;

/** OkHttp 3.14 to 5. */
public final class OkHttp {
    /** The dispatcher queues a call, and starts it from the thread of whichever other call finishes. */
    private static final WeakIdentityMap<Scope> ENQUEUED = new WeakIdentityMap<>();

    private OkHttp() {}

    public static List<Rule> rules() {
        Advice enqueue = after(call(OkHttp.class, "enqueue", THIS));
        Advice inCall = scoped(call(OkHttp.class, "enter", THIS));
        return List.of(
                rule(
                        "okhttp3/internal/http1/Http1ExchangeCodec",
                        "writeRequestHeaders(Request)",
                        replaceArgument(0, call(OkHttp.class, "mark", argument(0)))),
                rule("okhttp3/internal/connection/RealCall$AsyncCall", "<init>(..)", enqueue),
                rule("okhttp3/internal/connection/RealCall$AsyncCall", "run()", inCall),
                // Before version 4.4.
                rule("okhttp3/RealCall$AsyncCall", "<init>(..)", enqueue),
                rule("okhttp3/RealCall$AsyncCall", "execute() | run()", inCall));
    }

    /** Returns a marked copy of a request that needs the mark, and any other as it is. */
    public static Object mark(Object request) {
        Object url = Reflect.call(request, "url");
        Object scheme = Reflect.call(url, "scheme");
        Object host = Reflect.call(url, "host");
        if (!CallMark.appliesTo(scheme, host, Reflect.call(url, "encodedPath"))
                && !CallMark.isOwnRead(scheme, host, (Integer) Reflect.call(url, "port"))) {
            return request;
        }
        Object builder = Reflect.call(request, "newBuilder");
        Reflect.call(builder, "header", CallMark.HEADER, CallMark.value());
        return Reflect.call(builder, "build");
    }

    public static void enqueue(Object call) {
        Scope scope = Scopes.marked();
        ENQUEUED.put(call, scope == null ? null : scope.fork("call/okhttp"));
    }

    public static void enter(Object call) {
        Scopes.resume(ENQUEUED.remove(call));
    }
}
