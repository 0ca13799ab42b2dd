package dev.decree.trials.support;

import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;

/** Stands for the sidecar, a proxy or another service. It keeps each request, and writes raw bytes in response. */
public final class FakeServer implements AutoCloseable {
    /** A request. The names of its headers are in lower case. */
    public record Request(String line, Map<String, String> headers, String body) {}

    /** Writes a response. The server then closes the connection. */
    public interface Responder {
        void respond(Request request, OutputStream output) throws Exception;
    }

    /** A replica remembers addresses, so no two servers may have the same. */
    private static final Set<Integer> USED_PORTS = ConcurrentHashMap.newKeySet();

    private final ServerSocket listener = listen();
    private final BlockingQueue<Request> requests = new LinkedBlockingQueue<>();
    private final Responder responder;

    public FakeServer(Responder responder) throws IOException {
        this.responder = responder;
        Thread thread = new Thread(this::serve);
        thread.setDaemon(true);
        thread.start();
    }

    /** Returns a server that responds with this status, further header lines, and body. */
    public static FakeServer responding(int status, String headers, String body) throws IOException {
        String response = "HTTP/1.1 %d X\r\nconnection: close\r\ncontent-length: %d\r\n%s\r\n%s"
                .formatted(status, body.length(), headers, body);
        return new FakeServer((request, output) -> write(output, response));
    }

    public static FakeServer responding(String body) throws IOException {
        return responding(200, "", body);
    }

    public static void write(OutputStream output, String text) throws IOException {
        output.write(text.getBytes(StandardCharsets.ISO_8859_1));
    }

    public int port() {
        return listener.getLocalPort();
    }

    public String address() {
        return "127.0.0.1:" + port();
    }

    /** Removes and returns the oldest request, or null. A request is there before its response is written. */
    public Request take() {
        return requests.poll();
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }

    /** Returns a listener on a port that no other test has used. */
    public static ServerSocket listen() throws IOException {
        while (true) {
            ServerSocket socket = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
            if (USED_PORTS.add(socket.getLocalPort())) {
                return socket;
            }
            socket.close();
        }
    }

    private void serve() {
        while (!listener.isClosed()) {
            try (Socket socket = listener.accept()) {
                socket.setTcpNoDelay(true);
                socket.setSoTimeout((int) Jvm.PATIENCE.toMillis());
                Request request = read(socket.getInputStream());
                requests.add(request);
                responder.respond(request, socket.getOutputStream());
            } catch (Exception ignored) {
                // The test sees that the request or the response is missing.
            }
        }
    }

    private static Request read(InputStream input) throws IOException {
        String line = readLine(input);
        Map<String, String> headers = new TreeMap<>();
        for (String header = readLine(input); !header.isEmpty(); header = readLine(input)) {
            String[] parts = header.split(":", 2);
            headers.merge(parts[0].toLowerCase(Locale.ROOT), parts[1].trim(), (first, next) -> first + "," + next);
        }
        if (!headers.containsKey("transfer-encoding")) {
            return new Request(
                    line, headers, readText(input, Integer.parseInt(headers.getOrDefault("content-length", "0"))));
        }
        StringBuilder body = new StringBuilder();
        int length;
        do {
            length = Integer.parseInt(readLine(input), 16);
            body.append(readText(input, length));
            readLine(input);
        } while (length > 0);
        return new Request(line, headers, body.toString());
    }

    private static String readText(InputStream input, int length) throws IOException {
        return new String(input.readNBytes(length), StandardCharsets.ISO_8859_1);
    }

    private static String readLine(InputStream input) throws IOException {
        StringBuilder line = new StringBuilder();
        for (int next = input.read(); next != '\n'; next = input.read()) {
            if (next < 0) {
                throw new EOFException();
            }
            line.append((char) next);
        }
        return line.toString().trim();
    }
}
