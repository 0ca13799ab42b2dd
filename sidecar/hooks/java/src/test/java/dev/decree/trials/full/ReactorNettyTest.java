package dev.decree.trials.full;

import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.ServerContract;
import dev.decree.trials.support.Upstream;
import java.io.IOException;
import java.time.Duration;
import org.junit.jupiter.api.Nested;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;
import reactor.netty.DisposableServer;
import reactor.netty.http.client.HttpClient;
import reactor.netty.http.server.HttpServer;
import reactor.netty.http.server.HttpServerRequest;
import reactor.netty.resources.ConnectionProvider;

class ReactorNettyTest {
    @Nested
    class Server extends ServerContract {
        @Override
        protected Replica start() throws Exception {
            return Replica.of(Program.class);
        }
    }

    @Nested
    class Client extends ClientContract {
        private static final HttpClient CLIENT = HttpClient.create(ConnectionProvider.builder("one")
                .maxConnections(1)
                .pendingAcquireMaxCount(100)
                .build());

        Client() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL));
        }

        static String send(String url) {
            return CLIENT.post()
                    .uri(url)
                    .send((request, body) -> body.sendString(Mono.just("question")))
                    .responseContent()
                    .aggregate()
                    .asString()
                    .map(Upstream::withValues)
                    .block(Jvm.PATIENCE);
        }
    }

    static final class Program {
        private Program() {}

        public static void main(String[] arguments) throws IOException {
            DisposableServer server = HttpServer.create()
                    .bindAddress(Programs::anyPort)
                    .handle((request, response) -> response.sendString(answer(request)))
                    .bindNow();
            Programs.serve(server.port());
        }

        private static Mono<String> answer(HttpServerRequest request) {
            Mono<String> values = Mono.fromSupplier(Programs::values);
            return switch (request.uri()) {
                case "/headers" -> Mono.just(request.requestHeaders().names().toString());
                case "/async" ->
                    Mono.delay(Duration.ofMillis(1))
                            .then(values.subscribeOn(Schedulers.boundedElastic()))
                            .publishOn(Schedulers.parallel())
                            .map(earlier -> earlier + Programs.values());
                default -> request.receive().asString().then(values);
            };
        }
    }
}
