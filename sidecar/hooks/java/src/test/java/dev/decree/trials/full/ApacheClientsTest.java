package dev.decree.trials.full;

import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Upstream;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;
import org.apache.hc.client5.http.async.methods.SimpleHttpResponse;
import org.apache.hc.client5.http.async.methods.SimpleRequestBuilder;
import org.apache.hc.client5.http.classic.HttpClient;
import org.apache.hc.client5.http.classic.methods.HttpGet;
import org.apache.hc.client5.http.impl.async.CloseableHttpAsyncClient;
import org.apache.hc.client5.http.impl.async.HttpAsyncClients;
import org.apache.hc.client5.http.impl.classic.BasicHttpClientResponseHandler;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.core5.concurrent.FutureCallback;
import org.apache.http.impl.client.BasicResponseHandler;
import org.apache.http.impl.client.CloseableHttpClient;
import org.apache.http.impl.client.HttpClientBuilder;
import org.junit.jupiter.api.Nested;

class ApacheClientsTest {
    @Nested
    class Version4 extends ClientContract {
        private static final CloseableHttpClient CLIENT =
                HttpClientBuilder.create().build();

        Version4() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws IOException {
            return Upstream.withValues(
                    CLIENT.execute(new org.apache.http.client.methods.HttpGet(url), new BasicResponseHandler()));
        }
    }

    @Nested
    class Classic extends ClientContract {
        private static final HttpClient CLIENT = HttpClients.createDefault();

        Classic() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws IOException {
            return Upstream.withValues(CLIENT.execute(new HttpGet(url), new BasicHttpClientResponseHandler()));
        }
    }

    @Nested
    class Asynchronous extends ClientContract {
        private static final CloseableHttpAsyncClient CLIENT = HttpAsyncClients.createDefault();

        Asynchronous() {
            super(() -> send(Upstream.URL), () -> send(Upstream.OTHER_URL), () -> send(Upstream.CLASS_URL));
        }

        static String send(String url) throws Exception {
            CLIENT.start();
            CompletableFuture<String> result = new CompletableFuture<>();
            CLIENT.execute(SimpleRequestBuilder.get(url).build(), new FutureCallback<>() {
                @Override
                public void completed(SimpleHttpResponse response) {
                    result.complete(Upstream.withValues(response.getBodyText()));
                }

                @Override
                public void failed(Exception error) {
                    result.completeExceptionally(error);
                }

                @Override
                public void cancelled() {
                    result.cancel(false);
                }
            });
            return Programs.await(result);
        }
    }
}
