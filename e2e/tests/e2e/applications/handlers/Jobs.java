import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URLConnection;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;

/** Has one job, {@code a}. It responds with 202, and then asks its model after each of the request's delays. */
public final class Jobs {
    private static final URI MODEL = URI.create("http://" + System.getenv("DECREE_API") + "/v1/upstreams/llm/");
    private static final List<String> ANSWERS = new CopyOnWriteArrayList<>();

    private Jobs() {}

    public static void main(String[] arguments) throws IOException {
        int port = Integer.parseInt(System.getenv("PORT"));
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/jobs/a", Jobs::submit);
        server.createContext("/jobs/a/read", Jobs::submitRead);
        server.createContext("/", exchange -> respond(exchange, 200, "{\"a\": " + ANSWERS + "}"));
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }

    private static void submit(HttpExchange exchange) throws IOException {
        String delays = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
        respond(exchange, 202, "accepted");
        if (new File("broken-" + ProcessHandle.current().pid()).exists()) {
            throw new IOException("the test has broken this copy");
        }
        for (String delay : delays.replaceAll("[^0-9,]", "").split(",")) {
            try {
                Thread.sleep(1000 * Long.parseLong(delay));
            } catch (InterruptedException interrupted) {
                throw new IOException(interrupted);
            }
            ANSWERS.add('"' + ask("a-" + ANSWERS.size()) + '"');
        }
    }

    private static void submitRead(HttpExchange exchange) throws IOException {
        String url = new String(exchange.getRequestBody().readAllBytes(), UTF_8).replace("\"", "");
        respond(exchange, 202, "accepted");
        HttpURLConnection connection = (HttpURLConnection) URI.create(url).toURL().openConnection();
        ANSWERS.add("\"" + connection.getResponseCode() + "\"");
    }

    private static String ask(String question) throws IOException {
        URLConnection connection = MODEL.toURL().openConnection();
        connection.setDoOutput(true);
        connection.getOutputStream().write(question.getBytes(UTF_8));
        try (InputStream answer = connection.getInputStream()) {
            return new String(answer.readAllBytes(), UTF_8);
        }
    }

    private static void respond(HttpExchange exchange, int status, String text) throws IOException {
        byte[] body = text.getBytes(UTF_8);
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }
}
