import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Instant;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;

/** Keeps one line of generated values for each order. It needs only the modules java.base and jdk.httpserver. */
public class Orders {
    static final Random DISCOUNTS = new Random();
    static final List<String> ORDERS = new CopyOnWriteArrayList<>();

    static String draft() {
        double score = CompletableFuture.supplyAsync(Math::random).join();
        var sizes = Set.of("S", "M", "L", "XL", "XXL");
        return List.of(UUID.randomUUID(), Instant.now(), DISCOUNTS.nextInt(), score, sizes).toString();
    }

    static String respond(HttpExchange exchange) throws IOException, ClassNotFoundException {
        var body = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
        switch (exchange.getRequestURI().getPath()) {
            case "/orders" -> {
                var header = exchange.getRequestHeaders().getFirst("decree-hook");
                var order = draft() + " shop: " + System.getProperty("shop") + ", decree-hook: " + header;
                ORDERS.add(order);
                return order;
            }
            case "/quote" -> {
                return draft();
            }
            case "/load-class" -> Class.forName(body);
            case "/restore" -> {
                ORDERS.clear();
                ORDERS.addAll(body.lines().toList());
            }
            default -> {}
        }
        return String.join("\n", ORDERS);
    }

    public static void main(String[] arguments) throws IOException {
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                byte[] response = respond(exchange).getBytes(UTF_8);
                exchange.sendResponseHeaders(200, response.length);
                exchange.getResponseBody().write(response);
            } catch (ClassNotFoundException missing) {
                throw new IOException(missing);
            }
        });
        server.setExecutor(Executors.newFixedThreadPool(4));
        server.start();
    }
}
