package dev.decree.trials.support;

import com.sun.net.httpserver.Filter;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Random;
import java.util.SplittableRandom;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;

/** An application on the JDK's server that runs {@link Scenario}s, and has the routes of the servers' contracts. */
public final class ScenarioServer {
    /** The property that makes the server run handlers on its dispatcher thread. */
    public static final String WITHOUT_EXECUTOR = "without.executor";

    public static final Random RANDOM = new Random();
    public static final SplittableRandom SPLITTABLE = new SplittableRandom();

    private static final ThreadLocal<HttpExchange> EXCHANGE = new ThreadLocal<>();

    private static volatile double drawnAtStartup;
    private static volatile UUID idFromStartup;

    private ScenarioServer() {}

    public static void main(String[] arguments) throws IOException {
        drawnAtStartup = Math.random();
        idFromStartup = UUID.randomUUID();
        System.setProperty("sun.net.httpserver.nodelay", "true");
        HttpServer server = HttpServer.create(Programs.anyPort(), 100);
        if (!Boolean.getBoolean(WITHOUT_EXECUTOR)) {
            server.setExecutor(Executors.newCachedThreadPool());
        }
        server.createContext("/dev.decree.", ScenarioServer::runScenario);
        server.createContext(
                "/headers",
                exchange -> respond(exchange, 200, exchange.getRequestHeaders().keySet()));
        server.createContext("/values", exchange -> {
            exchange.getRequestBody().readAllBytes();
            respond(exchange, 200, Programs.values());
        });
        server.createContext(
                "/async", exchange -> CompletableFuture.runAsync(() -> respond(exchange, 200, Programs.values())));
        server.createContext("/fetch", exchange -> respond(exchange, 200, Programs.fetch(path(exchange))));
        addGatedRoutes(server);
        server.start();
        Programs.serve(server.getAddress().getPort());
    }

    /** Returns a header of the request that runs a scenario on this thread, or null. */
    public static String parameter(String name) {
        return EXCHANGE.get().getRequestHeaders().getFirst(name);
    }

    public static double drawnAtStartup() {
        return drawnAtStartup;
    }

    public static UUID idFromStartup() {
        return idFromStartup;
    }

    private static void addGatedRoutes(HttpServer server) {
        server.createContext("/open", exchange -> respond(exchange, 200, Gates.open(path(exchange))));
        server.createContext(
                "/pending",
                exchange -> Gates.opening(path(exchange)).thenAcceptAsync(body -> respond(exchange, 200, body)));
        for (String route : List.of("/after", "/throw")) {
            server.createContext(route, exchange -> {
                respond(exchange, 200, "");
                Gates.pass(path(exchange));
            });
        }
        server.createContext("/call", exchange -> {
            respond(exchange, 200, "");
            Gates.pass(path(exchange));
            Gates.opening(path(exchange) + "-result").complete(Upstream.withValues(Upstream.call()));
        });
        server.createContext("/filter", exchange -> respond(exchange, 200, ""))
                .getFilters()
                .add(Filter.afterHandler("waits", exchange -> Gates.pass(path(exchange))));
    }

    private static String path(HttpExchange exchange) {
        return exchange.getRequestURI().getPath();
    }

    private static void runScenario(HttpExchange exchange) {
        EXCHANGE.set(exchange);
        try {
            respond(exchange, 200, Scenario.runAt(path(exchange)));
        } catch (ReflectiveOperationException | LinkageError error) {
            StringWriter trace = new StringWriter();
            error.printStackTrace(new PrintWriter(trace));
            respond(exchange, 500, trace);
        }
    }

    private static void respond(HttpExchange exchange, int status, Object result) {
        try (exchange) {
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody().write(String.valueOf(result).getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
