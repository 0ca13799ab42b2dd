package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.returnIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.CallStack;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.nio.channels.CompletionHandler;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.concurrent.Future;

/**
 * Reports or refuses a command's traffic on the JDK's sockets and channels. HTTP clients and Netty are left out,
 * because the hook decides about each of their requests.
 */
public final class Sockets {
    private static final String CHANNEL = "sun/nio/ch/SocketChannelImpl";

    /** The classes and packages that report their connections in some other way. */
    private static final Set<String> COVERED =
            new CopyOnWriteArraySet<>(List.of("io.netty.channel.", "jdk.internal.net.http."));
    /** The libraries that those belong to. */
    private static final List<String> CLIENTS = List.of(
            "io.netty.", "jdk.internal.net.http.", "okhttp3.", "org.apache.hc.", "org.apache.http.", "sun.net.");
    /** What lies between a library and its socket. */
    private static final List<String> STREAMS = List.of(
            "dev.decree.hook.",
            "java.io.",
            "java.net.",
            "java.nio.",
            "java.security.",
            "okio.",
            "org.bouncycastle.",
            "org.conscrypt.",
            "sun.nio.",
            "sun.security.");

    /** The addresses of the connections that the process has opened, as the application has named them. */
    private static final WeakIdentityMap<InetSocketAddress> OUTGOING = new WeakIdentityMap<>();
    /**
     * The connections with a refusal, and its message. Nobody may write to one again: the refused bytes can still be in
     * a buffer, which a driver flushes when it closes the connection.
     */
    private static final WeakIdentityMap<String> REFUSED = new WeakIdentityMap<>();

    private Sockets() {}

    public static List<Rule> rules() {
        Advice connect = before(call(Sockets.class, "connect", THIS, argument(0)));
        return List.of(
                bestEffortRule("java/net/Socket", "connect(SocketAddress, int)", connect),
                bestEffortRule(
                        "java/net/Socket$SocketOutputStream",
                        "write(byte[], int, int)",
                        before(call(Sockets.class, "write", field("parent")))),
                bestEffortRule(CHANNEL, "connect(SocketAddress) | blockingConnect(SocketAddress, long)", connect),
                bestEffortRule(
                        CHANNEL, "write(..) | blockingWriteFully(..)", before(call(Sockets.class, "write", THIS))),
                bestEffortRule(
                        "sun/nio/ch/FileChannelImpl",
                        "transferTo(long, long, WritableByteChannel)",
                        before(call(Sockets.class, "write", argument(2)))),
                bestEffortRule(
                        "sun/nio/ch/UnixAsynchronousSocketChannelImpl",
                        "implConnect(SocketAddress, Object, CompletionHandler)",
                        returnIf(
                                call(Sockets.class, "refusesConnect", THIS, argument(0)),
                                call(Sockets.class, "fail", THIS, argument(1), argument(2)))),
                bestEffortRule(
                        "sun/nio/ch/AsynchronousSocketChannelImpl",
                        "write(boolean, ByteBuffer, ByteBuffer[], long, TimeUnit, Object, CompletionHandler)",
                        returnIf(
                                call(Sockets.class, "refusesWrite", THIS),
                                call(Sockets.class, "fail", THIS, argument(5), argument(6)))));
    }

    /** Records that the client with this class or package on its stack reports its requests. */
    static void cover(String name) {
        if (!COVERED.contains(name)) {
            COVERED.add(name);
        }
    }

    public static void connect(Object socket, Object address) throws ConnectException {
        if (!(address instanceof InetSocketAddress remote)) {
            return;
        }
        OUTGOING.put(socket, remote);
        Command command = Scopes.markedCommand();
        if (Routes.coverEverything(command)) {
            check(command, socket, remote);
        } else if (command != null && !CallStack.includes(COVERED)) {
            DirectCalls.reportConnection(remote);
        }
    }

    public static void write(Object socket) throws ConnectException {
        String refusal = REFUSED.get(socket);
        if (refusal != null) {
            throw new ConnectException(refusal);
        }
        Command command = Refusals.command();
        InetSocketAddress remote = command == null ? null : OUTGOING.get(socket);
        if (remote != null) {
            check(command, socket, remote);
        }
    }

    public static boolean refusesConnect(Object channel, Object address) {
        try {
            connect(channel, address);
            return false;
        } catch (ConnectException refusal) {
            return true;
        }
    }

    public static boolean refusesWrite(Object channel) {
        try {
            write(channel);
            return false;
        } catch (ConnectException refusal) {
            return true;
        }
    }

    /** Ends a refused operation of an asynchronous channel. It has a future only if it has no handler. */
    public static Future<?> fail(Object channel, Object attachment, CompletionHandler<?, Object> handler) {
        ConnectException refusal = new ConnectException(REFUSED.get(channel));
        if (handler == null) {
            return CompletableFuture.failedFuture(refusal);
        }
        handler.failed(refusal, attachment);
        return null;
    }

    private static void check(Command command, Object socket, InetSocketAddress remote) throws ConnectException {
        if (Refusals.allows(command, remote.getHostString(), remote.getPort()) || isUsedByCoveredClient()) {
            return;
        }
        try {
            Refusals.check(remote.getHostString(), remote.getPort());
        } catch (ConnectException refusal) {
            REFUSED.put(socket, refusal.getMessage());
            throw refusal;
        }
    }

    /** Only the nearest library counts, as a database driver may run in a callback of an HTTP client or of Netty. */
    private static boolean isUsedByCoveredClient() {
        String nearest = CallStack.nearestExcept(STREAMS);
        for (String client : CLIENTS) {
            if (nearest.contains(client)) {
                return CallStack.includes(
                        COVERED.stream().filter(name -> name.startsWith(client)).toList());
            }
        }
        return false;
    }
}
