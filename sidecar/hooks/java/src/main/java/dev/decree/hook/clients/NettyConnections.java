package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Operand;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.CallStack;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Reports or refuses a command's traffic on Netty's channels, with any transport. Channels are known by their pipeline.
 *
 * <p>Netty works on an event loop, whose stack does not show for whom. HTTP clients and exporters therefore announce
 * their addresses.
 */
public final class NettyConnections {
    private static final String CONTEXT = "io/netty/channel/AbstractChannelHandlerContext";

    private static final InstanceOf TLS_HANDLER = new InstanceOf("io.netty.handler.ssl.SslHandler");
    private static final InstanceOf REFERENCE_COUNTED = new InstanceOf("io.netty.util.ReferenceCounted");

    /** The addresses of clients that report each request. */
    private static final AddressSet COVERED = new AddressSet();

    private static final AddressSet TELEMETRY = new AddressSet();

    /** The address that each outgoing TCP channel was asked to connect to. */
    private static final WeakIdentityMap<InetSocketAddress> OUTGOING = new WeakIdentityMap<>();
    /** The ports of each command's direct calls. Their connections may be to a proxy or to a resolved address. */
    private static final WeakIdentityMap<Set<Integer>> DIRECT_PORTS = new WeakIdentityMap<>();
    /** The command whose direct call each channel carries. */
    private static final WeakIdentityMap<Command> DIRECT_CALLS = new WeakIdentityMap<>();

    private NettyConnections() {}

    public static List<Rule> rules() {
        Operand pipeline = field("pipeline");
        return List.of(
                // Here the address is not yet a proxy's.
                bestEffortRule(
                        "io/netty/channel/DefaultChannelPipeline",
                        "connect(..)",
                        before(call(NettyConnections.class, "connect", THIS, argument(0)))),
                bestEffortRule(
                        CONTEXT,
                        "connect(SocketAddress, SocketAddress, ChannelPromise)",
                        returnIf(
                                call(NettyConnections.class, "refusesConnect", pipeline, argument(2)),
                                call(NettyConnections.class, "same", argument(2)))),
                bestEffortRule(
                        CONTEXT,
                        "write(Object, boolean, ChannelPromise)",
                        skipIf(call(NettyConnections.class, "refusesWrite", pipeline, argument(0), argument(2)))));
    }

    /** Records that a client sends a request directly to this address, and has decided about it. */
    static void cover(String host, int port) {
        COVERED.add(host, port);
        Command command = Refusals.command();
        if (command != null) {
            DIRECT_PORTS.getOrPut(command, ConcurrentHashMap.newKeySet()).add(port);
        }
    }

    static void noteTelemetry(String host, int port) {
        TELEMETRY.add(host, port);
    }

    /** Returns the address of a channel's pipeline, or null unless it is an outgoing TCP connection. */
    static InetSocketAddress addressOf(Object pipeline) {
        return OUTGOING.get(pipeline);
    }

    public static void connect(Object pipeline, Object address) {
        if (!(address instanceof InetSocketAddress remote)) {
            return;
        }
        BestEffort.run(() -> {
            if (BestEffort.call(pipeline, "channel").getClass().getName().contains("Datagram")) {
                return;
            }
            OUTGOING.put(pipeline, remote);
            Command command = Scopes.markedCommand();
            if (Routes.coverEverything(command)) {
                Set<Integer> ports = DIRECT_PORTS.get(command);
                DIRECT_CALLS.put(pipeline, ports != null && ports.contains(remote.getPort()) ? command : null);
            } else if (command != null && !COVERED.contains(remote.getHostString(), remote.getPort())) {
                DirectCalls.reportConnection(remote);
            }
        });
    }

    /** Takes a request that is being written. Its client may be one that the hook does not route. */
    static void onRequest(Object pipeline, Object request) {
        Command command = Scopes.markedCommand();
        if (command == null) {
            return;
        }
        BestEffort.run(() -> {
            Object connection = connectionOf(pipeline);
            Object host = BestEffort.call(BestEffort.call(request, "headers"), "get", "Host");
            Url url = host == null ? null : Url.parse((hasTls(connection) ? "https://" : "http://") + host);
            if (Routes.coverEverything(command)) {
                DIRECT_CALLS.put(connection, url != null && isDirect(command, url.host(), url.port()) ? command : null);
            } else if (url != null && !COVERED.contains(url.host(), url.port())) {
                String target = (String) BestEffort.call(request, "uri");
                Routing.reportIfDirect(Sender.current(), Url.of(url.scheme(), url.host(), url.port(), target));
            }
        });
    }

    public static boolean refusesConnect(Object pipeline, Object promise) {
        ConnectException refusal = refusalOf(pipeline);
        if (refusal != null) {
            BestEffort.run(() -> BestEffort.call(promise, "tryFailure", refusal));
            close(pipeline, null);
        }
        return refusal != null;
    }

    public static Object same(Object promise) {
        return promise;
    }

    /** Many clients ignore a write's result and wait for a response, so the channel fails too. */
    public static boolean refusesWrite(Object pipeline, Object message, Object promise) {
        ConnectException refusal = refusalOf(pipeline);
        if (refusal == null) {
            return false;
        }
        BestEffort.run(() -> {
            if (REFERENCE_COUNTED.matches(message)) {
                BestEffort.call(message, "release");
            }
            BestEffort.call(promise, "tryFailure", refusal);
        });
        close(pipeline, refusal);
        return true;
    }

    /** Runs outside the command, so that the client may reconnect. */
    private static void close(Object pipeline, ConnectException error) {
        Scopes.suspend();
        try {
            BestEffort.run(() -> {
                if (error != null) {
                    BestEffort.call(pipeline, "fireExceptionCaught", error);
                }
                BestEffort.call(pipeline, "close");
            });
        } finally {
            Scopes.exit();
        }
    }

    /** Returns null if the running code may use the channel. */
    private static ConnectException refusalOf(Object pipeline) {
        Command command = Refusals.command();
        InetSocketAddress remote = command == null ? null : OUTGOING.get(pipeline);
        if (remote == null
                || DIRECT_CALLS.get(pipeline) == command
                || isDirect(command, remote.getHostString(), remote.getPort())) {
            return null;
        }
        if (CallStack.isTelemetry()) {
            noteTelemetry(remote.getHostString(), remote.getPort());
            return null;
        }
        try {
            Refusals.check(remote.getHostString(), remote.getPort());
            return null;
        } catch (ConnectException refusal) {
            return refusal;
        }
    }

    private static boolean isDirect(Command command, String host, int port) {
        return Refusals.allows(command, host, port) || TELEMETRY.contains(host, port);
    }

    /** A stream of HTTP/2 is a channel whose parent is the connection. */
    private static Object connectionOf(Object pipeline) {
        Object parent = BestEffort.get(pipeline, "channel", "parent");
        return parent == null ? pipeline : BestEffort.call(parent, "pipeline");
    }

    private static boolean hasTls(Object pipeline) {
        return ((Map<?, ?>) BestEffort.call(pipeline, "toMap"))
                .values().stream().anyMatch(TLS_HANDLER::matches);
    }
}
