package dev.decree.trials.full;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Programs.values;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import dev.decree.trials.support.ServerContract;
import dev.decree.trials.support.Upstream;
import java.net.HttpURLConnection;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** Runs the server's contract beside OpenTelemetry's agent, and compares values with a replica that lacks it. */
class OpenTelemetryTest extends ServerContract {
    private static final ExecutorService POOL = Executors.newFixedThreadPool(2);

    @Override
    protected Replica start() throws Exception {
        return Replica.of(
                ScenarioServer.class,
                "-javaagent:target/opentelemetry/opentelemetry-javaagent.jar",
                "-Dotel.traces.exporter=console",
                "-Dotel.metrics.exporter=none",
                "-Dotel.logs.exporter=none");
    }

    static Stream<Scenario> work() {
        return Stream.of(
                () -> values() + Math.random() + ThreadLocalRandom.current().nextLong(),
                () -> await(POOL.submit(Programs::values)) + await(POOL.submit(() -> values())),
                () -> {
                    CompletableFuture<String> result = new CompletableFuture<>();
                    POOL.execute(() -> result.complete(values()));
                    return await(result.thenApplyAsync(earlier -> earlier + values()));
                },
                () -> await(HttpClient.newHttpClient()
                        .sendAsync(
                                HttpRequest.newBuilder(URI.create(Upstream.URL)).build(), BodyHandlers.ofString())
                        .thenApply(response -> Upstream.withValues(response.body()))));
    }

    @ParameterizedTest
    @MethodSource("work")
    void theTracerChangesNoValue(Scenario work) throws Exception {
        assertEquals(Replicas.first().command(work), replica().command(work));
    }

    @Test
    void eachDeliveryHasItsOwnSpanId() throws Exception {
        Scenario newSpan = () -> {
            HttpURLConnection connection =
                    (HttpURLConnection) URI.create(Upstream.URL).toURL().openConnection();
            connection.getInputStream().close();
            return connection.getRequestProperty("traceparent").split("-")[2];
        };
        assertNotEquals(replica().command(newSpan), replica().command(newSpan));
    }
}
