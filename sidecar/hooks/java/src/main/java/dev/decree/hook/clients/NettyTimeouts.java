package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;
import java.util.Map;

/** Hands the read and idle timeouts in a Netty pipeline to the sidecar, when its channel carries a recorded call. */
public final class NettyTimeouts {
    private static final InstanceOf IDLE_HANDLER = new InstanceOf("io.netty.handler.timeout.IdleStateHandler");

    /** The pipelines whose latest request is such a call. */
    private static final WeakIdentityMap<Boolean> DELEGATED = new WeakIdentityMap<>();

    private NettyTimeouts() {}

    public static List<Rule> rules() {
        String method = "channelIdle(ChannelHandlerContext, IdleStateEvent)";
        Advice skip = skipIf(call(NettyTimeouts.class, "isDelegated", argument(0)));
        return List.of(
                bestEffortRule("io/netty/handler/timeout/IdleStateHandler", method, skip),
                bestEffortRule("io/netty/handler/timeout/ReadTimeoutHandler", method, skip));
    }

    /** Takes a request that is being written. A limit that its client has already set takes precedence. */
    static void onRequest(Object pipeline, Object request) {
        BestEffort.run(() -> {
            Object headers = BestEffort.call(request, "headers");
            boolean isDelegated = BestEffort.call(headers, "get", Detour.TASK) != null;
            DELEGATED.put(pipeline, isDelegated ? Boolean.TRUE : null);
            if (isDelegated && BestEffort.call(headers, "get", TimeLimits.HEADER) == null) {
                TimeLimits.ofReads(shortestTimeout(pipeline))
                        .addHeader((name, value) -> BestEffort.call(headers, "set", name, value));
            }
        });
    }

    public static boolean isDelegated(Object context) {
        return BestEffort.attempt(() -> DELEGATED.get(BestEffort.call(context, "pipeline")) != null, false);
    }

    private static long shortestTimeout(Object pipeline) {
        return ((Map<?, ?>) BestEffort.call(pipeline, "toMap"))
                .values().stream()
                        .filter(IDLE_HANDLER::matches)
                        .flatMap(handler -> List.of("getReaderIdleTimeInMillis", "getAllIdleTimeInMillis").stream()
                                .map(getter -> (Long) BestEffort.call(handler, getter)))
                        .filter(millis -> millis > 0)
                        .min(Long::compare)
                        .orElse(0L);
    }
}
