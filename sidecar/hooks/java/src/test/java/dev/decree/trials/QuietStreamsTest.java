package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.shaded.dev.langchain4j.http.client.sse.DefaultServerSentEventParser;
import java.io.InputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class QuietStreamsTest {
    private static final URI EVENTS = URI.create("http://tools.invalid/events");
    private static final String HEAD =
            "HTTP/1.1 200 OK\r\nconnection: close\r\ntransfer-encoding: chunked\r\ndecree-stream: events\r\n";

    static Stream<Scenario> listeners() {
        return Stream.of(
                () -> listen(() -> EVENTS.toURL().openStream()),
                () -> listen(() -> HttpClient.newHttpClient()
                        .send(HttpRequest.newBuilder(EVENTS).build(), BodyHandlers.ofInputStream())
                        .body()));
    }

    @ParameterizedTest
    @MethodSource("listeners")
    void aHandlerDoesNotWaitForAQuietStream(Scenario listen) throws Exception {
        assertEquals(200, statusOfNextCommand(listen, "decree-quiet: 1\r\n", 60_000));
    }

    @ParameterizedTest
    @MethodSource("listeners")
    void aHandlerWaitsForAnyOtherStream(Scenario listen) throws Exception {
        assertEquals(503, statusOfNextCommand(listen, "", 200));
    }

    /** The next command has the same key, and may wait this long for the handler. */
    private static int statusOfNextCommand(Scenario listen, String quiet, int waitMillis) throws Exception {
        Replica replica = Replicas.first();
        String header = Replica.header(1, Replica.LOG_TIME) + " - listener " + UUID.randomUUID() + " ";
        CompletableFuture<Void> finished = new CompletableFuture<>();
        try (FakeServer sidecar = new FakeServer((request, output) -> {
            FakeServer.write(output, HEAD + quiet + "\r\n");
            await(finished);
        })) {
            replica.body(replica.send(
                    replica.request(listen.path(), header + 0).header("decree-hook-routes", sidecar.address())));
            return await(replica.send("/values", header + waitMillis)).statusCode();
        } finally {
            finished.complete(null);
        }
    }

    private static Object listen(Callable<InputStream> open) throws Exception {
        CompletableFuture<String> opened = new CompletableFuture<>();
        ExecutorService executor = Executors.newSingleThreadExecutor();
        executor.submit(() -> {
            new DefaultServerSentEventParser().parse(open.call(), () -> opened.complete(""));
            return null;
        });
        executor.shutdown();
        return await(opened);
    }
}
