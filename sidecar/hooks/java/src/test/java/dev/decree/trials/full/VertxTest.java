package dev.decree.trials.full;

import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.Gates;
import dev.decree.trials.support.HandlerContract;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Upstream;
import io.vertx.core.Future;
import io.vertx.core.Vertx;
import io.vertx.core.http.HttpClient;
import io.vertx.core.http.HttpClientResponse;
import io.vertx.core.http.HttpServer;
import io.vertx.core.http.HttpServerRequest;
import io.vertx.core.http.PoolOptions;
import io.vertx.core.http.RequestOptions;
import org.junit.jupiter.api.Nested;

class VertxTest {
    private static final class Shared {
        static final Vertx VERTX = Vertx.vertx();
        static final HttpClient CLIENT = VERTX.createHttpClient(new PoolOptions().setHttp1MaxSize(1));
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
