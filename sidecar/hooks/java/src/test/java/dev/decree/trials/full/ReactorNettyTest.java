package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.Gates;
import dev.decree.trials.support.HandlerContract;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.RecordingContract;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Upstream;
import io.netty.handler.timeout.ReadTimeoutException;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.reactivestreams.Publisher;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;
import reactor.netty.DisposableServer;
import reactor.netty.http.client.HttpClient;
import reactor.netty.http.server.HttpServer;
import reactor.netty.http.server.HttpServerRequest;
import reactor.netty.http.server.HttpServerResponse;
import reactor.netty.resources.ConnectionProvider;
import reactor.netty.resources.LoopResources;
import reactor.netty.transport.ProxyProvider;

class ReactorNettyTest {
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

        @Test
        void workOnTheEventLoopAfterTheResponseBlocksTheNextCommand() throws Exception {
            String gate = newGate();
            assertEquals(200, send("/after" + gate, command("- a k 0")).head().status());
            assertBlocked("- b k 0", "a");
            open(gate);
            awaitRunning();
        }
    }

    @Nested
    class Client extends ClientContract {
        private static final HttpClient CLIENT = HttpClient.create(ConnectionProvider.builder("one")
                .maxConnections(1)
                .pendingAcquireMaxCount(100)
                .build());

        Client() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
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

    @Nested
    class Routing extends RecordingContract {
        Routing() {
            super(Routing::post, false, "head=N, pause=N", ReadTimeoutException.class);
        }

        @Override
        protected boolean forwardsPlainRequestsToAProxy() {
            return false;
        }

        static String post() {
            InetSocketAddress proxy = proxy();
            HttpClient client = HttpClient.create()
                    .followRedirect(true)
                    .responseTimeout(timeout())
                    .headers(headers -> HEADERS.forEach(headers::set));
            if (proxy != null) {
                client = client.proxy(
                        options -> options.type(ProxyProvider.Proxy.HTTP).socketAddress(proxy));
            }
            return client.post()
                    .uri(url())
                    .send((request, body) -> body.sendString(Mono.just(QUESTION)))
                    .responseSingle((response, body) -> {
                        assertTrue(response.resourceUrl().endsWith(response.uri()), response.uri());
                        return body.asString().map(text -> response.resourceUrl() + " " + text);
                    })
                    .block(Jvm.PATIENCE);
        }
    }

    static final class Program {
        /** Connections take turns, so the few that follow one with a blocked event loop get other loops. */
        private static final int EVENT_LOOPS = 16;

        private Program() {}

        public static void main(String[] arguments) throws IOException {
            DisposableServer server = HttpServer.create()
                    .bindAddress(Programs::anyPort)
                    .runOn(LoopResources.create("loop", 1, EVENT_LOOPS, true))
                    .handle(Program::handle)
                    .bindNow();
            Programs.serve(server.port());
        }

        private static Publisher<Void> handle(HttpServerRequest request, HttpServerResponse response) {
            String path = request.uri();
            if (Gates.route(path).equals("/after")) {
                return response.send().doOnSuccess(sent -> Gates.pass(path));
            }
            return response.sendString(answer(request));
        }

        private static Mono<String> answer(HttpServerRequest request) {
            Mono<String> values = Mono.fromSupplier(Programs::values);
            return switch (Gates.route(request.uri())) {
                case "/open" -> Mono.just(Gates.open(request.uri()));
                case "/pending" -> Mono.fromFuture(Gates.opening(request.uri()), true);
                case "/fetch" -> Mono.just(Programs.fetch(request.uri()));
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
