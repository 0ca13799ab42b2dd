package dev.decree.trials.full;

import static dev.decree.trials.support.Programs.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.RefusalContract;
import dev.decree.trials.support.Scenario;
import io.grpc.CallOptions;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.MethodDescriptor;
import io.grpc.stub.ClientCalls;
import io.vertx.core.Vertx;
import io.vertx.core.http.HttpMethod;
import io.vertx.core.http.RequestOptions;
import jakarta.mail.Session;
import java.io.InputStream;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Stream;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import org.apache.hc.client5.http.async.methods.SimpleRequestBuilder;
import org.apache.hc.client5.http.classic.methods.HttpPost;
import org.apache.hc.client5.http.impl.async.CloseableHttpAsyncClient;
import org.apache.hc.client5.http.impl.async.HttpAsyncClients;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import reactor.core.publisher.Mono;
import reactor.netty.Connection;
import reactor.netty.http.HttpProtocol;
import reactor.netty.http.client.HttpClient;
import reactor.netty.resources.LoopResources;
import reactor.netty.tcp.TcpClient;

/** Clients whose traffic the hook cannot route. {@code StoreRefusalsTest} has those that need a real server. */
class LibraryRefusalsTest extends RefusalContract {
    private static volatile Connection kept;

    static Stream<Scenario> calls() {
        return Stream.of(
                LibraryRefusalsTest::sendMail,
                LibraryRefusalsTest::sendToKafka,
                LibraryRefusalsTest::callWithGrpc,
                LibraryRefusalsTest::sendWithJetty,
                LibraryRefusalsTest::upgradeWithVertx,
                () -> HttpClients.createMinimal().execute(new HttpPost(url()), response -> ""),
                () -> sendWithApache(HttpAsyncClients.createMinimal()),
                () -> sendWithApache(HttpAsyncClients.createHttp2Minimal()),
                () -> sendWithApache(HttpAsyncClients.createHttp2Default()),
                () -> new OkHttpClient()
                        .newCall(new Request.Builder()
                                .url(url())
                                .header("Upgrade", "other")
                                .build())
                        .execute(),
                () -> HttpClient.create()
                        .protocol(HttpProtocol.H2C)
                        .get()
                        .uri(url())
                        .response()
                        .block(Jvm.PATIENCE),
                () -> HttpClient.create()
                        .websocket()
                        .uri("ws://localhost:" + port())
                        .connect()
                        .block(Jvm.PATIENCE),
                () -> connectOnNetty(true),
                () -> connectOnNetty(false));
    }

    @ParameterizedTest
    @MethodSource("calls")
    void aCommandGetsAnException(Scenario call) throws Exception {
        try (FakeServer service = FakeServer.responding("")) {
            assertRefused(call, service.port());
            assertNull(service.take());
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void onlyARuleLetsACommandWriteToAnOpenChannel(boolean isNative) throws Exception {
        try (ServerSocket store = FakeServer.listen()) {
            int port = store.getLocalPort();
            Scenario write =
                    () -> kept.outbound().sendString(Mono.just("x")).then().block(Jvm.PATIENCE);
            read(isNative ? () -> connectOnNetty(true) : () -> connectOnNetty(false), port);
            read(write, port);
            command(write, "-localhost:*", port);
            assertRefused(write, port);
            try (Socket accepted = store.accept()) {
                accepted.setSoTimeout((int) Jvm.PATIENCE.toMillis());
                assertEquals(2, accepted.getInputStream().readAllBytes().length);
            }
        }
    }

    @Test
    void aRuleLetsAnUnroutedHttpClientThrough() throws Exception {
        try (FakeServer service = FakeServer.responding("direct")) {
            assertEquals("direct", command(LibraryRefusalsTest::sendWithJetty, "-localhost:*", service.port()));
        }
    }

    private static Object connectOnNetty(boolean isNative) {
        kept = TcpClient.newConnection()
                .runOn(Shared.LOOPS, isNative)
                .host("localhost")
                .port(port())
                .connectNow(Jvm.PATIENCE);
        assertEquals(isNative, kept.channel().getClass().getName().contains("Epoll"));
        return "";
    }

    private static Object sendMail() throws Exception {
        Session.getInstance(new Properties()).getTransport("smtp").connect("localhost", port(), null, null);
        return "";
    }

    private static Object sendToKafka() throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", "localhost:" + port(), "enable.idempotence", false);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        try {
            return await(producer.send(new ProducerRecord<>("orders", "order")));
        } finally {
            producer.close(Duration.ZERO);
        }
    }

    private static Object callWithGrpc() {
        MethodDescriptor.Marshaller<InputStream> raw = new MethodDescriptor.Marshaller<>() {
            @Override
            public InputStream stream(InputStream value) {
                return value;
            }

            @Override
            public InputStream parse(InputStream stream) {
                return stream;
            }
        };
        var method = MethodDescriptor.newBuilder(raw, raw)
                .setType(MethodDescriptor.MethodType.UNARY)
                .setFullMethodName("Pay/Refund")
                .build();
        ManagedChannel channel = ManagedChannelBuilder.forAddress("localhost", port())
                .usePlaintext()
                .build();
        try {
            return ClientCalls.blockingUnaryCall(channel, method, CallOptions.DEFAULT, InputStream.nullInputStream());
        } finally {
            channel.shutdownNow();
        }
    }

    private static Object sendWithJetty() throws Exception {
        var client = new org.eclipse.jetty.client.HttpClient();
        client.start();
        try {
            return client.POST(url()).send().getContentAsString();
        } finally {
            client.stop();
        }
    }

    private static Object upgradeWithVertx() throws Exception {
        RequestOptions options = new RequestOptions()
                .setMethod(HttpMethod.GET)
                .setAbsoluteURI(url())
                .putHeader("Upgrade", "other");
        Vertx vertx = Vertx.vertx();
        try {
            return VertxTest.await(vertx.createHttpClient().request(options).compose(request -> request.send()));
        } finally {
            vertx.close();
        }
    }

    private static Object sendWithApache(CloseableHttpAsyncClient client) throws Exception {
        try (client) {
            client.start();
            return await(client.execute(SimpleRequestBuilder.post(url()).build(), null));
        }
    }

    private static String url() {
        return "http://localhost:" + port() + "/refund";
    }

    private static final class Shared {
        static final LoopResources LOOPS = LoopResources.create("client", 1, true);
    }
}
