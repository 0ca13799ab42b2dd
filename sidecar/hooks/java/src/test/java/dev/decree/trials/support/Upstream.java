package dev.decree.trials.support;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.List;

/** Stands for the sidecar's local API, inside the application's JVM. It responds with the call's mark. */
public final class Upstream {
    private static final String ORIGIN = start();

    /** A URL of a recorded upstream. */
    public static final String URL = ORIGIN + "/v1/upstreams/model/chat";
    /** The URL of a barrier. */
    public static final String BARRIER_URL = ORIGIN + "/v1/barrier?timeout=1";
    /** A URL of some other local service. */
    public static final String OTHER_URL = ORIGIN + "/chat";
    /** A URL of the application's own class. The tests' JVM serves it. */
    public static final String CLASS_URL = "http://" + System.getenv("DECREE_CLASS_ADDRESSES") + "/orders";

    private Upstream() {}

    /** Returns the address of this JVM's server. */
    static String address() {
        return ORIGIN.substring("http://".length());
    }

    /** Calls {@link #URL}, and returns the mark that the call had. */
    public static String call() {
        try (InputStream body = URI.create(URL).toURL().openStream()) {
            return new String(body.readAllBytes(), StandardCharsets.UTF_8);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Returns a response's body, followed by the values that the calling code sees. */
    public static String withValues(String body) {
        return body + " " + Programs.values();
    }

    private static String start() {
        try {
            HttpServer server = HttpServer.create(Programs.anyPort(), 100);
            server.createContext("/", Upstream::respond);
            server.start();
            return "http://127.0.0.1:" + server.getAddress().getPort();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void respond(HttpExchange exchange) throws IOException {
        try (exchange) {
            List<String> marks = exchange.getRequestHeaders().getOrDefault("decree-command", List.of("unmarked"));
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(String.join(",", marks).getBytes(StandardCharsets.UTF_8));
        }
    }
}
