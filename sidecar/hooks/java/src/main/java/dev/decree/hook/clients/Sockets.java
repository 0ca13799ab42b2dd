package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.CallStack;
import dev.decree.hook.support.InstanceOf;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArraySet;

/** Reports a command's TCP connections, except those of HTTP clients, which report each request. */
public final class Sockets {
    /** The classes and packages that report their connections in some other way. */
    private static final Set<String> COVERED =
            new CopyOnWriteArraySet<>(List.of("io.netty.channel.", "jdk.internal.net.http."));

    /** Netty connects on an event loop, whose stack does not show for whom. */
    private static final AddressSet COVERED_ON_NETTY = new AddressSet();

    private static final InstanceOf TLS_HANDLER = new InstanceOf("io.netty.handler.ssl.SslHandler");

    private Sockets() {}

    public static List<Rule> rules() {
        Advice connect = before(call(Sockets.class, "connect", argument(0)));
        return List.of(
                bestEffortRule("java/net/Socket", "connect(SocketAddress, int)", connect),
                bestEffortRule(
                        "sun/nio/ch/SocketChannelImpl",
                        "connect(SocketAddress) | blockingConnect(SocketAddress, long)",
                        connect),
                bestEffortRule(
                        "sun/nio/ch/UnixAsynchronousSocketChannelImpl",
                        "implConnect(SocketAddress, Object, CompletionHandler)",
                        connect),
                // Here the address is not yet a proxy's. Native transports also pass through here.
                bestEffortRule(
                        "io/netty/channel/DefaultChannelPipeline",
                        "connect(..)",
                        before(call(Sockets.class, "connectOnNetty", THIS, argument(0)))));
    }

    /** Records that the client with this class or package on its stack reports its requests. */
    static void cover(String name) {
        if (!COVERED.contains(name)) {
            COVERED.add(name);
        }
    }

    /** Records that a client on Netty reports its requests to this address. */
    static void coverOnNetty(String host, int port) {
        COVERED_ON_NETTY.add(host, port);
    }

    public static void connect(Object address) {
        if (Scopes.loggedCommand() != null
                && address instanceof InetSocketAddress remote
                && !CallStack.includes(COVERED)) {
            report(remote);
        }
    }

    public static void connectOnNetty(Object pipeline, Object address) {
        if (Scopes.loggedCommand() == null || !(address instanceof InetSocketAddress remote)) {
            return;
        }
        BestEffort.run(() -> {
            boolean isUdp =
                    BestEffort.call(pipeline, "channel").getClass().getName().contains("Datagram");
            if (!isUdp && !COVERED_ON_NETTY.contains(remote.getHostString(), remote.getPort())) {
                report(remote);
            }
        });
    }

    /** Reports the request of a client on Netty that the hook does not route. Its connection may be from a pool. */
    static void onNettyRequest(Object pipeline, Object request) {
        if (Scopes.loggedCommand() == null) {
            return;
        }
        BestEffort.run(() -> {
            Object host = BestEffort.call(BestEffort.call(request, "headers"), "get", "Host");
            Url url = host == null ? null : Url.parse((hasTls(pipeline) ? "https://" : "http://") + host);
            if (url != null && !COVERED_ON_NETTY.contains(url.host(), url.port())) {
                String target = (String) BestEffort.call(request, "uri");
                Routing.reportIfDirect(Routing.caller(), Url.of(url.scheme(), url.host(), url.port(), target));
            }
        });
    }

    /** A stream of HTTP/2 is a channel whose parent is the connection. */
    private static boolean hasTls(Object pipeline) {
        Object parent = BestEffort.get(pipeline, "channel", "parent");
        Map<?, ?> handlers =
                (Map<?, ?>) BestEffort.call(parent == null ? pipeline : BestEffort.call(parent, "pipeline"), "toMap");
        return handlers.values().stream().anyMatch(TLS_HANDLER::matches);
    }

    private static void report(InetSocketAddress remote) {
        Command command = Routing.caller();
        if (command != null) {
            DirectCalls.report(command, "tcp", remote.getHostString(), remote.getPort());
        }
    }
}
