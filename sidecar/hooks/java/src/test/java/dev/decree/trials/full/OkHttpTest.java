package dev.decree.trials.full;

import dev.decree.trials.support.ClientContract;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Upstream;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;
import okhttp3.Call;
import okhttp3.Callback;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.Response;
import org.junit.jupiter.api.Nested;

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

    private static Call newCall(String url) {
        return CLIENT.newCall(new Request.Builder().url(url).build());
    }
}
