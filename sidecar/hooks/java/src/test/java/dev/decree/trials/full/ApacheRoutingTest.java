package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.RecordingContract;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.RoutingContract;
import dev.decree.trials.support.Scenario;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.util.List;
import org.apache.hc.client5.http.async.methods.SimpleRequestBuilder;
import org.apache.hc.client5.http.config.RequestConfig;
import org.apache.hc.client5.http.impl.async.CloseableHttpAsyncClient;
import org.apache.hc.client5.http.impl.async.HttpAsyncClients;
import org.apache.hc.client5.http.impl.classic.BasicHttpClientResponseHandler;
import org.apache.hc.client5.http.impl.classic.CloseableHttpClient;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.client5.http.protocol.HttpClientContext;
import org.apache.hc.client5.http.protocol.RedirectStrategy;
import org.apache.hc.core5.http.ContentType;
import org.apache.hc.core5.http.HttpHost;
import org.apache.hc.core5.http.HttpRequest;
import org.apache.hc.core5.http.HttpResponse;
import org.apache.hc.core5.http.io.support.ClassicRequestBuilder;
import org.apache.hc.core5.http.protocol.HttpContext;
import org.apache.hc.core5.util.Timeout;
import org.apache.http.client.methods.HttpPost;
import org.apache.http.entity.StringEntity;
import org.apache.http.impl.client.BasicResponseHandler;
import org.apache.http.impl.client.HttpClientBuilder;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;

class ApacheRoutingTest {
    /** The default follows no redirect to another host if the request has credentials. */
    private static final RedirectStrategy REDIRECTS = new RedirectStrategy() {
        @Override
        public boolean isRedirected(HttpRequest request, HttpResponse response, HttpContext context) {
            return response.containsHeader("location");
        }

        @Override
        public URI getLocationURI(HttpRequest request, HttpResponse response, HttpContext context) {
            URI base = URI.create(request.getScheme() + "://" + request.getAuthority() + "/");
            return base.resolve(response.getFirstHeader("location").getValue());
        }
    };

    @Nested
    class Version4 extends RecordingContract {
        Version4() {
            super(Version4::post, false, "head=N, pause=N", SocketTimeoutException.class);
        }

        static String post() throws IOException {
            HttpPost request = new HttpPost(url());
            request.setEntity(new StringEntity(QUESTION));
            request.setConfig(org.apache.http.client.config.RequestConfig.custom()
                    .setSocketTimeout((int) timeout().toMillis())
                    .build());
            HEADERS.forEach(request::setHeader);
            var proxy = proxy() == null ? null : new org.apache.http.HttpHost("127.0.0.1", proxy().getPort());
            var context = org.apache.http.client.protocol.HttpClientContext.create();
            try (var client = HttpClientBuilder.create().setProxy(proxy).build()) {
                String body = client.execute(request, new BasicResponseHandler(), context);
                return describe(context.getRedirectLocations(), body);
            }
        }
    }

    @Nested
    class Classic extends RecordingContract {
        Classic() {
            super(Classic::post, false, "head=N, pause=N", SocketTimeoutException.class);
        }

        @Override
        protected boolean keepsHeadersInARedirect() {
            return false;
        }

        static String post() throws IOException {
            ClassicRequestBuilder request = ClassicRequestBuilder.post(url()).setEntity(QUESTION);
            HEADERS.forEach(request::setHeader);
            HttpClientContext context = newContext();
            try (CloseableHttpClient client = HttpClients.custom()
                    .setProxy(proxyHost())
                    .setRedirectStrategy(REDIRECTS)
                    .build()) {
                String body = client.execute(request.build(), context, new BasicHttpClientResponseHandler());
                return describe(context.getRedirectLocations().getAll(), body);
            }
        }
    }

    @Nested
    class Asynchronous extends RecordingContract {
        Asynchronous() {
            super(Asynchronous::post, false, "head=N, pause=N", SocketTimeoutException.class);
        }

        @Test
        void aRetryIsRoutedToo() throws Exception {
            Replica replica = Replicas.first();
            Scenario post = Asynchronous::post;
            try (FakeServer sidecar = FakeServer.responding(503, "", "busy")) {
                replica.body(replica.send(replica.request(post.path(), Replica.header(9, 1))
                        .header("url", "https://model.invalid/chat")
                        .header("decree-hook-routes", sidecar.address() + " llm=https://model.invalid")));
                for (int attempt = 0; attempt < 2; attempt++) {
                    FakeServer.Request request = sidecar.take();
                    assertEquals("POST /v1/upstreams/llm/chat HTTP/1.1", request.line());
                    assertEquals("9", request.headers().get("decree-command"));
                }
            }
        }

        @Override
        protected boolean keepsHeadersInARedirect() {
            return false;
        }

        static String post() throws Exception {
            SimpleRequestBuilder request = SimpleRequestBuilder.post(url()).setBody(QUESTION, ContentType.TEXT_PLAIN);
            HEADERS.forEach(request::setHeader);
            HttpClientContext context = newContext();
            try (CloseableHttpAsyncClient client = HttpAsyncClients.custom()
                    .setProxy(proxyHost())
                    .setRedirectStrategy(REDIRECTS)
                    .build()) {
                client.start();
                String body = Programs.await(client.execute(request.build(), context, null))
                        .getBodyText();
                return describe(context.getRedirectLocations().getAll(), body);
            }
        }
    }

    private static HttpClientContext newContext() {
        HttpClientContext context = HttpClientContext.create();
        context.setRequestConfig(RequestConfig.custom()
                .setResponseTimeout(Timeout.of(RecordingContract.timeout()))
                .build());
        return context;
    }

    private static HttpHost proxyHost() {
        return RoutingContract.proxy() == null
                ? null
                : new HttpHost("127.0.0.1", RoutingContract.proxy().getPort());
    }

    /** Apache's responses have no URL. */
    private static String describe(List<URI> redirects, String body) {
        return (redirects == null || redirects.isEmpty() ? RoutingContract.url() : redirects.get(redirects.size() - 1))
                + " " + body;
    }
}
