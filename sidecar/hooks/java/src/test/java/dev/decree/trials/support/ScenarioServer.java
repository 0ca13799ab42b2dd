package dev.decree.trials.support;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Random;
import java.util.SplittableRandom;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;

/** An application on the JDK's server that runs {@link Scenario}s, and has the routes of the {@link ServerContract}. */
public final class ScenarioServer {
    public static final Random RANDOM = new Random();
    public static final SplittableRandom SPLITTABLE = new SplittableRandom();

    private static volatile double drawnAtStartup;
    private static volatile UUID idFromStartup;

    private ScenarioServer() {}

    public static void main(String[] arguments) throws IOException {
        drawnAtStartup = Math.random();
        idFromStartup = UUID.randomUUID();
        System.setProperty("sun.net.httpserver.nodelay", "true");
        HttpServer server = HttpServer.create(Programs.anyPort(), 100);
        server.setExecutor(Executors.newCachedThreadPool());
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
        server.start();
        Programs.serve(server.getAddress().getPort());
    }

    public static double drawnAtStartup() {
        return drawnAtStartup;
    }

    public static UUID idFromStartup() {
        return idFromStartup;
    }

    private static void runScenario(HttpExchange exchange) {
        try {
            respond(exchange, 200, Scenario.runAt(exchange.getRequestURI().getPath()));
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
