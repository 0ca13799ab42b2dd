package dev.decree.trials.full;

import static dev.decree.trials.support.ScenarioServer.parameter;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Gates;
import dev.decree.trials.support.HandlerContract;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.RecordingContract;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.Upstream;
import io.vertx.core.Future;
import io.vertx.core.Vertx;
import io.vertx.core.http.HttpClient;
import io.vertx.core.http.HttpClientAgent;
import io.vertx.core.http.HttpClientOptions;
import io.vertx.core.http.HttpClientResponse;
import io.vertx.core.http.HttpConnectOptions;
import io.vertx.core.http.HttpMethod;
import io.vertx.core.http.HttpServer;
import io.vertx.core.http.HttpServerRequest;
import io.vertx.core.http.PoolOptions;
import io.vertx.core.http.RequestOptions;
import io.vertx.core.net.ProxyOptions;
import java.util.List;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;

class VertxTest {
    private static final class Shared {
        static final Vertx VERTX = Vertx.vertx();
        static final HttpClientAgent CLIENT = VERTX.createHttpClient(new PoolOptions().setHttp1MaxSize(1));
    }

    @Nested
    class Server extends HandlerContract {
        @Override
        protected Replica start() throws Exception {
            return Replica.of(Program.class);
        }

        @Override
        protected boolean hasWorkerThreads() {
            return false;
        }
    }

    @Nested
    class Client extends ClientContract {
        Client() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws Exception {
            return await(Shared.CLIENT
                    .request(new RequestOptions().setAbsoluteURI(url))
                    .compose(request -> request.send().compose(HttpClientResponse::body))
                    .map(body -> Upstream.withValues(body.toString())));
        }
    }

    @Nested
    class Routing extends RecordingContract {
        Routing() {
            super(Routing::post, false, "head=N", TimeoutException.class);
        }

        static String post() throws Exception {
            HttpClientOptions settings = new HttpClientOptions();
            if (proxy() != null) {
                settings.setProxyOptions(new ProxyOptions().setHost("127.0.0.1").setPort(proxy().getPort()));
            }
            RequestOptions options = new RequestOptions()
                    .setMethod(HttpMethod.POST)
                    .setAbsoluteURI(url())
                    .setIdleTimeout(timeout().toMillis())
                    .setFollowRedirects(true);
            HEADERS.forEach(options::putHeader);
            HttpClient client = Shared.VERTX.createHttpClient(settings);
            try {
                return await(client.request(options)
                        .compose(request -> request.send(QUESTION).compose(Routing::describe)));
            } finally {
                client.close();
            }
        }

        private static Future<String> describe(HttpClientResponse response) {
            return response.body().map(body -> response.request().absoluteURI() + " " + body);
        }
    }

    @Test
    void fromGenerator7OnTheListenersOfACompletedFutureRunInTheCommand() throws Exception {
        Scenario succeeded = () -> await(Future.succeededFuture().map(ignored -> Programs.values()));
        Scenario failed = () -> await(Future.failedFuture("refused").otherwise(error -> Programs.values()));
        for (Scenario scenario : List.of(succeeded, failed)) {
            Replicas.assertLogTime(Replicas.assertDeterministic(scenario));
            Replicas.assertRealTime(Replicas.first().commandOfGenerator(6, scenario));
        }
    }

    @Test
    void aTcpClientIsReported() throws Exception {
        Replica replica = Replicas.withRoomForReports();
        Scenario connect =
                () -> await(Shared.VERTX.createNetClient().connect(Integer.parseInt(parameter("port")), "localhost"))
                        .close();
        try (FakeServer service = FakeServer.responding("")) {
            replica.body(replica.send(replica.request(connect.path(), Replica.header(1, 1))
                    .header("port", String.valueOf(service.port()))));
            assertEquals(
                    "tcp localhost " + service.port() + " GET " + connect.path() + "\n",
                    replica.directCall("localhost", service.port()));
        }
    }

    @Test
    void aRequestOfAnotherClientOnNettyIsReportedByItsHostHeader() throws Exception {
        Replica replica = Replicas.withRoomForReports();
        Scenario send = VertxTest::sendOnOwnConnection;
        try (FakeServer service = FakeServer.responding("")) {
            replica.body(replica.send(
                    replica.request(send.path(), Replica.header(1, 1)).header("port", String.valueOf(service.port()))));
            assertEquals("http plain.invalid 81 GET " + send.path() + "\n", replica.directCall("plain.invalid", 81));
        }
    }

    /** Such a connection bypasses the part of Vert.x that the hook knows. */
    private static Object sendOnOwnConnection() throws Exception {
        HttpConnectOptions server =
                new HttpConnectOptions().setHost("127.0.0.1").setPort(Integer.parseInt(parameter("port")));
        return await(Shared.CLIENT
                .connect(server)
                .compose(connection -> connection.request())
                .compose(
                        request -> request.putHeader("Host", "plain.invalid:81").send()));
    }

    static <T> T await(Future<T> result) throws Exception {
        return Programs.await(result.toCompletionStage().toCompletableFuture());
    }

    static final class Program {
        private Program() {}

        public static void main(String[] arguments) throws Exception {
            HttpServer server = Shared.VERTX
                    .createHttpServer()
                    .requestHandler(request -> answer(request).onSuccess(request.response()::end));
            Programs.serve(await(server.listen(0, "127.0.0.1")).actualPort());
        }

        private static Future<String> answer(HttpServerRequest request) {
            return switch (Gates.route(request.path())) {
                case "/open" -> Future.succeededFuture(Gates.open(request.path()));
                case "/pending" -> Future.fromCompletionStage(Gates.opening(request.path()));
                case "/fetch" -> Future.succeededFuture(Programs.fetch(request.path()));
                case "/headers" ->
                    Future.succeededFuture(request.headers().names().toString());
                case "/async" ->
                    Shared.VERTX
                            .timer(1)
                            .compose(ignored -> Shared.VERTX.executeBlocking(Programs::values))
                            .map(earlier -> earlier + Programs.values());
                default -> request.body().map(body -> Programs.values());
            };
        }
    }
}
