package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.decree.trials.full.shaded.io.opentelemetry.exporter.Exporter;
import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.RecordingContract;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.RoutingContract;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.StreamContract;
import dev.decree.trials.support.Upstream;
import java.io.IOException;
import java.net.Proxy;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import okhttp3.Call;
import okhttp3.Callback;
import okhttp3.ConnectionSpec;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class OkHttpTest {
    private static final OkHttpClient CLIENT =
            new OkHttpClient.Builder().readTimeout(Jvm.PATIENCE).build();

    static {
        CLIENT.dispatcher().setMaxRequests(1);
    }

    @Nested
    class Blocking extends ClientContract {
        Blocking() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws IOException {
            return Upstream.withValues(newCall(url).execute().body().string());
        }
    }

    @Nested
    class Enqueued extends ClientContract {
        Enqueued() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws Exception {
            CompletableFuture<String> result = new CompletableFuture<>();
            newCall(url).enqueue(new Callback() {
                @Override
                public void onResponse(Call call, Response response) throws IOException {
                    result.complete(Upstream.withValues(response.body().string()));
                }

                @Override
                public void onFailure(Call call, IOException error) {
                    result.completeExceptionally(error);
                }
            });
            return Programs.await(result);
        }
    }

    @Nested
    class Routing extends RecordingContract {
        Routing() {
            super(
                    Routing::post,
                    true,
                    "head=N, pause=N, total=" + Jvm.PATIENCE.toMillis(),
                    SocketTimeoutException.class);
        }

        static String post() throws IOException {
            OkHttpClient.Builder client =
                    CLIENT.newBuilder().addNetworkInterceptor(chain -> chain.proceed(chain.request()));
            client.readTimeout(timeout()).callTimeout(Jvm.PATIENCE);
            if (proxy() != null) {
                client.proxy(new Proxy(Proxy.Type.HTTP, proxy()));
            }
            if (url().startsWith("https")) {
                client.connectionSpecs(List.of(ConnectionSpec.MODERN_TLS)).dns(host -> {
                    throw new UnknownHostException(host);
                });
            }
            Request.Builder request = new Request.Builder().url(url()).post(body(QUESTION));
            HEADERS.forEach(request::header);
            try (Response response = client.build().newCall(request.build()).execute()) {
                return response.request().url() + " " + response.body().string();
            }
        }

        // Version 3 has only this order of the parameters.
        @SuppressWarnings("deprecation")
        private static RequestBody body(String text) {
            return RequestBody.create(null, text);
        }
    }

    @Nested
    class Streams extends StreamContract {
        Streams() {
            super(() -> reads(newCall(RoutingContract.url()).execute().body().byteStream()));
        }
    }

    @ParameterizedTest
    @CsvSource({"7, llm=ORIGIN", "8, llm=http://model.invalid"})
    void whatAnExporterEnqueuesIsNeitherRoutedNorReported(int generator, String route) throws Exception {
        Replica replica = Replicas.withRoomForReports();
        Scenario export = () -> Exporter.export(() -> Enqueued.send(RoutingContract.url()));
        try (FakeServer sidecar = FakeServer.responding("recorded");
                FakeServer collector = FakeServer.responding("direct")) {
            String origin = "http://" + collector.address();
            String result = replica.body(replica.send(replica.request(export.path(), Replica.header(generator, 1, 1))
                    .header("url", origin + "/v1/traces")
                    .header("decree-hook-routes", sidecar.address() + " " + route.replace("ORIGIN", origin))));
            assertEquals("direct", result.split(" ")[0]);
            assertNull(replica.directCall("127.0.0.1", collector.port()));
        }
    }

    private static Call newCall(String url) {
        return CLIENT.newCall(new Request.Builder().url(url).build());
    }
}
