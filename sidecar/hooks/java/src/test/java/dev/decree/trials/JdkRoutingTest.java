package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.RoutingContract.url;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.RecordingContract;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.StreamContract;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.CookieHandler;
import java.net.CookieManager;
import java.net.HttpCookie;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.URL;
import java.net.URLConnection;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.net.http.HttpTimeoutException;
import java.net.http.WebSocket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import javax.net.ssl.HttpsURLConnection;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class JdkRoutingTest {
    private static final HttpClient CLIENT = HttpClient.newHttpClient();

    @Nested
    class Client extends RecordingContract {
        Client() {
            super(Client::post, true, "head=N", HttpTimeoutException.class);
        }

        static String post() throws Exception {
            HttpClient.Builder client = HttpClient.newBuilder().followRedirects(HttpClient.Redirect.NORMAL);
            if (proxy() != null) {
                client.proxy(ProxySelector.of(proxy()));
            }
            HttpRequest.Builder request =
                    HttpRequest.newBuilder(URI.create(url())).POST(BodyPublishers.ofString(QUESTION));
            HEADERS.forEach(request::header);
            request.timeout(timeout());
            HttpResponse<String> response = client.build().send(request.build(), BodyHandlers.ofString());
            assertEquals(response.uri(), response.request().uri());
            return response.uri() + " " + response.body();
        }
    }

    @Nested
    class Connection extends RecordingContract {
        Connection() {
            super(Connection::post, true, "head=N, pause=N", SocketTimeoutException.class);
        }

        @Override
        protected boolean keepsHeadersInARedirect() {
            return false;
        }

        @Override
        protected boolean routesARedirectFromADirectAddress() {
            return false;
        }

        static String post() throws IOException {
            URL url = URI.create(url()).toURL();
            URLConnection connection =
                    proxy() == null ? url.openConnection() : url.openConnection(new Proxy(Proxy.Type.HTTP, proxy()));
            if (url.getProtocol().equals("https")) {
                ((HttpsURLConnection) connection).setHostnameVerifier((host, session) -> false);
            }
            HEADERS.forEach(connection::setRequestProperty);
            connection.setDoOutput(true);
            connection.setReadTimeout((int) timeout().toMillis());
            connection.getOutputStream().write(QUESTION.getBytes(StandardCharsets.UTF_8));
            assertEquals(200, ((HttpURLConnection) connection).getResponseCode());
            try (InputStream body = connection.getInputStream()) {
                return connection.getURL() + " " + new String(body.readAllBytes(), StandardCharsets.UTF_8);
            }
        }
    }

    @Nested
    class BlockingReads extends StreamContract {
        BlockingReads() {
            super(() ->
                    reads(CLIENT.send(request(), BodyHandlers.ofInputStream()).body()));
        }
    }

    @Nested
    class ReadsInAStage extends StreamContract {
        ReadsInAStage() {
            super(() -> await(CLIENT.sendAsync(request(), BodyHandlers.ofInputStream())
                    .thenApply(response -> reads(response.body()))));
        }
    }

    @Nested
    class Published extends StreamContract {
        Published() {
            super(() -> {
                OneByOne subscriber = new OneByOne();
                CLIENT.send(request(), BodyHandlers.ofPublisher()).body().subscribe(subscriber);
                return await(subscriber.result);
            });
        }
    }

    @Nested
    class ConnectionReads extends StreamContract {
        ConnectionReads() {
            super(() -> reads(URI.create(url()).toURL().openStream()));
        }
    }

    static Stream<Scenario> callsWithCookies() {
        return Stream.of(
                () -> HttpClient.newBuilder().cookieHandler(cookies()).build().send(request(), BodyHandlers.ofString()),
                () -> {
                    CookieHandler.setDefault(cookies());
                    try {
                        return ((HttpURLConnection) URI.create(url()).toURL().openConnection()).getResponseCode();
                    } finally {
                        CookieHandler.setDefault(null);
                    }
                });
    }

    @ParameterizedTest
    @MethodSource("callsWithCookies")
    void aRoutedCallHasTheCookiesOfItsUrl(Scenario call) throws Exception {
        try (FakeServer sidecar = FakeServer.responding("")) {
            route(sidecar, call);
            assertEquals("session=1", sidecar.take().headers().get("cookie"));
        }
    }

    @Test
    void theExceptionForAnErrorStatusNamesTheApplicationsUrl() throws Exception {
        try (FakeServer sidecar = FakeServer.responding(404, "", "")) {
            assertEquals("java.io.FileNotFoundException: https://model.invalid/chat", route(sidecar, () -> {
                try {
                    return URI.create(url()).toURL().openStream();
                } catch (IOException error) {
                    return error;
                }
            }));
        }
    }

    @Test
    void aBrokenStreamFailsACallThatWaitsForTheWholeBody() throws Exception {
        String response = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ndecree-stream: lines\r\n\r\n2\r\na\n\r\n";
        try (FakeServer sidecar = new FakeServer((request, output) -> FakeServer.write(output, response))) {
            assertEquals("failed", route(sidecar, () -> {
                try {
                    return await(CLIENT.sendAsync(request(), BodyHandlers.ofString()))
                            .body();
                } catch (ExecutionException error) {
                    return error.getCause() instanceof IOException ? "failed" : error;
                }
            }));
        }
    }

    @Test
    void aWebSocketStaysDirectAndIsReportedUnderGenerator7() throws Exception {
        Replica replica = Replicas.withRoomForReports();
        Scenario open = JdkRoutingTest::openWebSocket;
        try (FakeServer sidecar = FakeServer.responding("");
                FakeServer service = FakeServer.responding("")) {
            replica.body(replica.send(replica.request(open.path(), Replica.header(7, 1, 1))
                    .header("url", "ws://" + service.address() + "/chat")
                    .header("decree-hook-routes", sidecar.address() + " llm=http://" + service.address())));
            assertEquals("websocket", service.take().headers().get("upgrade"));
            assertEquals(
                    "http 127.0.0.1 " + service.port() + " GET " + open.path() + "\n",
                    replica.directCall("127.0.0.1", service.port()));
        }
    }

    static Stream<Scenario> streamedUploads() {
        return Stream.of(
                () -> CLIENT.send(
                        HttpRequest.newBuilder(URI.create(url()))
                                .POST(BodyPublishers.ofInputStream(
                                        () -> new ByteArrayInputStream(new byte[] {'u', 'p'})))
                                .build(),
                        BodyHandlers.ofString()),
                () -> {
                    HttpURLConnection connection =
                            (HttpURLConnection) URI.create(url()).toURL().openConnection();
                    connection.setDoOutput(true);
                    connection.setChunkedStreamingMode(0);
                    try (OutputStream body = connection.getOutputStream()) {
                        body.write(new byte[] {'u', 'p'});
                    }
                    return connection.getResponseCode();
                });
    }

    @ParameterizedTest
    @MethodSource("streamedUploads")
    void anUploadIsStreamedToTheSidecar(Scenario upload) throws Exception {
        try (FakeServer sidecar = FakeServer.responding("")) {
            route(sidecar, upload);
            FakeServer.Request request = sidecar.take();
            assertEquals("chunked", request.headers().get("transfer-encoding"));
            assertEquals("up", request.body());
        }
    }

    @Test
    void aHeadResponseKeepsItsLength() throws Exception {
        String response = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 42\r\n\r\n";
        try (FakeServer sidecar = new FakeServer((request, output) -> FakeServer.write(output, response))) {
            assertEquals("42 42", route(sidecar, () -> {
                HttpURLConnection connection =
                        (HttpURLConnection) URI.create(url()).toURL().openConnection();
                connection.setRequestMethod("HEAD");
                HttpRequest head = HttpRequest.newBuilder(URI.create(url()))
                        .method("HEAD", BodyPublishers.noBody())
                        .build();
                return connection.getContentLength() + " "
                        + CLIENT.send(head, BodyHandlers.discarding())
                                .headers()
                                .firstValue("content-length")
                                .orElseThrow();
            }));
        }
    }

    @Test
    void eachJobHasItsOwnTaskTagInEveryReplica() throws Exception {
        Map<String, String> tags = tagsOfJobs(Replicas.first());
        assertEquals(4, Set.copyOf(tags.values()).size(), tags.toString());
        assertEquals(tags, tagsOfJobs(Replicas.second()));
    }

    @Test
    void aCallShiftsNoRandomValue() throws Exception {
        Scenario draw = () -> {
            if (url() != null) {
                URI.create(url()).toURL().openStream().close();
            }
            return Programs.values();
        };
        try (FakeServer sidecar = FakeServer.responding("")) {
            assertEquals(Replicas.second().command(draw), route(sidecar, draw));
        }
    }

    private static Map<String, String> tagsOfJobs(Replica replica) throws Exception {
        Scenario jobs = () -> {
            ExecutorService pool = Executors.newFixedThreadPool(2);
            List<Future<?>> results = new ArrayList<>();
            for (int job = 0; job < 4; job++) {
                HttpRequest request = HttpRequest.newBuilder(URI.create("http://model.invalid/" + job))
                        .build();
                results.add(pool.submit(() -> CLIENT.send(request, BodyHandlers.discarding())));
            }
            pool.shutdown();
            for (Future<?> result : results) {
                await(result);
            }
            return "";
        };
        try (FakeServer sidecar = FakeServer.responding("")) {
            replica.body(replica.send(replica.request(jobs.path(), Replica.header(1, Replica.LOG_TIME))
                    .header("decree-hook-routes", sidecar.address())));
            Map<String, String> tags = new TreeMap<>();
            for (FakeServer.Request request = sidecar.take(); request != null; request = sidecar.take()) {
                tags.put(request.line(), request.headers().get("decree-task"));
            }
            return tags;
        }
    }

    private static String route(FakeServer sidecar, Scenario call) throws Exception {
        Replica replica = Replicas.first();
        return replica.body(replica.send(replica.request(call.path(), Replica.header(1, Replica.LOG_TIME))
                .header("url", "https://model.invalid/chat")
                .header("decree-hook-routes", sidecar.address() + " llm=https://model.invalid")));
    }

    private static Object openWebSocket() throws Exception {
        return await(CLIENT.newWebSocketBuilder()
                .buildAsync(URI.create(url()), new WebSocket.Listener() {})
                .exceptionally(refusal -> null));
    }

    private static CookieManager cookies() {
        HttpCookie cookie = new HttpCookie("session", "1");
        cookie.setVersion(0);
        cookie.setPath("/chat");
        cookie.setSecure(true);
        CookieManager manager = new CookieManager();
        manager.getCookieStore().add(URI.create(url()), cookie);
        return manager;
    }

    private static HttpRequest request() {
        return HttpRequest.newBuilder(URI.create(url())).build();
    }

    private static final class OneByOne implements Flow.Subscriber<List<ByteBuffer>> {
        private final CompletableFuture<List<String>> result = new CompletableFuture<>();
        private final List<String> pieces = new CopyOnWriteArrayList<>();
        private Flow.Subscription subscription;

        @Override
        public void onSubscribe(Flow.Subscription granted) {
            subscription = granted;
            subscription.request(1);
        }

        @Override
        public void onNext(List<ByteBuffer> buffers) {
            StringBuilder piece = new StringBuilder();
            buffers.forEach(buffer -> piece.append(StandardCharsets.UTF_8.decode(buffer)));
            pieces.add(StreamContract.onPiece(piece.toString()));
            subscription.request(1);
        }

        @Override
        public void onError(Throwable error) {
            pieces.add("error");
            result.complete(pieces);
        }

        @Override
        public void onComplete() {
            pieces.add("end");
            result.complete(pieces);
        }
    }
}
