package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Upstream;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.net.http.HttpResponse.BodySubscribers;
import java.nio.charset.StandardCharsets;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;

class JdkClientsTest {
    private static final HttpClient CLIENT = HttpClient.newHttpClient();

    @Test
    void aBarrierCarriesThePositionOfItsCaller() throws Exception {
        String result = Replicas.first().command(7, () -> Blocking.send(Upstream.BARRIER_URL));
        assertEquals("7", result.split(" ")[0]);
    }

    @Nested
    class Blocking extends ClientContract {
        Blocking() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws Exception {
            return Upstream.withValues(
                    CLIENT.send(request(url), BodyHandlers.ofString()).body());
        }
    }

    @Nested
    class Asynchronous extends ClientContract {
        Asynchronous() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws Exception {
            return await(CLIENT.sendAsync(request(url), BodyHandlers.ofString())
                    .thenApply(response -> Upstream.withValues(response.body())));
        }
    }

    @Nested
    class Streaming extends ClientContract {
        Streaming() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws Exception {
            CompletableFuture<String> result = new CompletableFuture<>();
            Consumer<Optional<byte[]>> onChunk = chunk -> chunk.ifPresent(
                    bytes -> result.complete(Upstream.withValues(new String(bytes, StandardCharsets.UTF_8))));
            CLIENT.send(request(url), response -> BodySubscribers.ofByteArrayConsumer(onChunk));
            return await(result);
        }
    }

    @Nested
    class UrlConnection extends ClientContract {
        UrlConnection() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws IOException {
            try (InputStream body = URI.create(url).toURL().openStream()) {
                return Upstream.withValues(new String(body.readAllBytes(), StandardCharsets.UTF_8));
            }
        }
    }

    private static HttpRequest request(String url) {
        return HttpRequest.newBuilder(URI.create(url)).build();
    }
}
