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
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.WeakIdentityMap;
import java.io.UncheckedIOException;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Refuses a command where it hands a message to a client that sends from its own threads, or that would try a refused
 * write again for ever. The client's connection stays usable.
 */
public final class EntryPoints {
    private static final String LETTUCE = "io/lettuce/core/protocol/DefaultEndpoint";
    private static final int REDIS_PORT = 6379;
    private static final int GRPC_UNAVAILABLE = 14;

    /** The addresses of Lettuce's endpoints. One that is reconnecting has no channel, and queues its commands. */
    private static final WeakIdentityMap<Url> REDIS_SERVERS = new WeakIdentityMap<>();

    private EntryPoints() {}

    public static List<Rule> rules() {
        Advice jetty = before(call(EntryPoints.class, "sendWithJetty", THIS));
        Advice lease = before(call(EntryPoints.class, "leaseFromApache", argument(1)));
        Advice request = before(call(EntryPoints.class, "leaseFromApache", argument(0)));
        return List.of(
                bestEffortRule(
                        "org/apache/kafka/clients/producer/KafkaProducer",
                        "send(ProducerRecord, Callback)",
                        before(call(EntryPoints.class, "sendToKafka", field("producerConfig")))),
                bestEffortRule(
                        "io/grpc/internal/ManagedChannelImpl$RealChannel",
                        "newCall(MethodDescriptor, CallOptions)",
                        before(call(EntryPoints.class, "callWithGrpc", THIS))),
                bestEffortRule(
                        LETTUCE,
                        "notifyChannelActive(Channel)",
                        before(call(EntryPoints.class, "connectToRedis", THIS, argument(0)))),
                bestEffortRule(LETTUCE, "write(..)", before(call(EntryPoints.class, "sendToRedis", THIS))),
                bestEffortRule("org/eclipse/jetty/client/transport/HttpRequest", "send(CompleteListener)", jetty),
                // Before version 12.
                bestEffortRule("org/eclipse/jetty/client/HttpRequest", "send(CompleteListener)", jetty),
                bestEffortRule(
                        "org/apache/hc/client5/http/impl/nio/PoolingAsyncClientConnectionManager", "lease(..)", lease),
                bestEffortRule("org/apache/hc/core5/reactor/AbstractIOSessionPool", "getSession(..)", request),
                bestEffortRule(
                        "org/apache/http/impl/nio/conn/PoolingNHttpClientConnectionManager",
                        "requestConnection(..)",
                        request),
                bestEffortRule(
                        "jdk/internal/net/http/websocket/WebSocketImpl",
                        "sendText(..) | sendBinary(..)",
                        returnIf(
                                call(EntryPoints.class, "refusesWebSocket", field("uri")),
                                call(EntryPoints.class, "failWebSocket", field("uri")))),
                bestEffortRule(
                        "okhttp3/internal/ws/RealWebSocket",
                        "send(ByteString, int)",
                        before(call(EntryPoints.class, "sendWithOkHttp", THIS))));
    }

    /** The producer learns the brokers' addresses later, so it is enough that a rule allows one bootstrap server. */
    public static void sendToKafka(Object configuration) {
        check(
                () -> {
                    Command command = Refusals.command();
                    List<Url> servers = ((List<?>) BestEffort.call(configuration, "getList", "bootstrap.servers"))
                            .stream()
                                    .map(server -> Url.parse(
                                            "http://" + server.toString().replaceFirst(".*://", "")))
                                    .filter(Objects::nonNull)
                                    .toList();
                    boolean isAllowed =
                            servers.stream().anyMatch(url -> Refusals.allows(command, url.host(), url.port()));
                    return isAllowed || servers.isEmpty() ? null : servers.get(0);
                },
                message -> BestEffort.create(
                        BestEffort.load(configuration, "org.apache.kafka.", "common.KafkaException"), message));
    }

    /** A channel within the process or on a Unix socket has the authority {@code localhost} or a path. */
    public static void callWithGrpc(Object channel) {
        check(
                () -> {
                    String authority = (String) BestEffort.call(channel, "authority");
                    return authority.equals("localhost") ? null : Url.parse("https://" + authority);
                },
                message -> {
                    Class<?> type = BestEffort.load(channel, "io.grpc.", "Status");
                    Object status = BestEffort.callStatic(type, "fromCodeValue", GRPC_UNAVAILABLE);
                    return BestEffort.call(BestEffort.call(status, "withDescription", message), "asRuntimeException");
                });
    }

    /** A Unix socket counts as the default port of {@code localhost}. */
    public static void connectToRedis(Object endpoint, Object channel) {
        BestEffort.run(() -> {
            InetSocketAddress address = NettyConnections.addressOf(BestEffort.call(channel, "pipeline"));
            REDIS_SERVERS.put(
                    endpoint,
                    address == null
                            ? Url.of("http", "localhost", REDIS_PORT, "")
                            : Url.of("http", address.getHostString(), address.getPort(), ""));
        });
    }

    public static void sendToRedis(Object endpoint) {
        check(
                () -> REDIS_SERVERS.get(endpoint),
                message -> BestEffort.create(
                        BestEffort.load(endpoint, "io.lettuce.", "core.RedisConnectionException"), message));
    }

    public static void sendWithJetty(Object request) {
        check(() -> webUrl(BestEffort.call(request, "getURI")), EntryPoints::unchecked);
    }

    public static void sendWithOkHttp(Object webSocket) {
        check(() -> webUrl(BestEffort.get(webSocket, "request", "url")), EntryPoints::unchecked);
    }

    /** Takes a route or a host. Those of routed calls are the sidecar's. The client fails the call's future. */
    public static void leaseFromApache(Object route) throws ConnectException {
        check(() -> {
            Object host = BestEffort.has(route, "getTargetHost") ? BestEffort.call(route, "getTargetHost") : route;
            return webUrl(BestEffort.call(host, "toURI"));
        });
    }

    public static boolean refusesWebSocket(URI uri) {
        try {
            check(() -> webUrl(uri));
            return false;
        } catch (ConnectException refusal) {
            return true;
        }
    }

    public static Object failWebSocket(URI uri) {
        Url url = webUrl(uri);
        return CompletableFuture.failedFuture(Refusals.error(url.host(), url.port()));
    }

    /** Takes the server's address, which is null if there is nothing to refuse. */
    private static void check(Supplier<Url> server) throws ConnectException {
        Url url = Refusals.command() == null ? null : BestEffort.attempt(server::get, null);
        if (url != null) {
            Refusals.check(url.host(), url.port());
        }
    }

    /** Does the same, and throws the library's unchecked exception with the refusal's message. */
    private static void check(Supplier<Url> server, Function<String, Object> newError) {
        try {
            check(server);
        } catch (ConnectException refusal) {
            String message = refusal.getMessage();
            throw BestEffort.attempt(() -> (RuntimeException) newError.apply(message), unchecked(message));
        }
    }

    private static RuntimeException unchecked(String message) {
        return new UncheckedIOException(message, new ConnectException(message));
    }

    private static Url webUrl(Object uri) {
        return uri == null ? null : Url.parseWithWebSocket(uri.toString());
    }
}
