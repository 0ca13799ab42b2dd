package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Gates;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.RefusalContract;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import java.io.BufferedOutputStream;
import java.io.Closeable;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.WebSocket;
import java.nio.ByteBuffer;
import java.nio.channels.AsynchronousSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.util.Base64;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.logging.SocketHandler;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class RefusalsTest extends RefusalContract {
    /** An open connection, and a function that writes one byte to it. */
    private record Connection(Closeable socket, Callable<?> write) {}

    private static volatile Connection kept;

    static Stream<Scenario> connections() {
        return Stream.of(
                () -> keep(new Socket("localhost", port())),
                () -> keep(SocketChannel.open(address()).socket()),
                () -> {
                    SocketChannel channel = SocketChannel.open(address());
                    return keep(channel, () -> channel.write(ByteBuffer.allocate(1)));
                },
                () -> {
                    AsynchronousSocketChannel channel = AsynchronousSocketChannel.open();
                    await(channel.connect(address()));
                    return keep(channel, () -> await(channel.write(ByteBuffer.allocate(1))));
                });
    }

    @ParameterizedTest
    @MethodSource("connections")
    void aCommandCannotConnect(Scenario connect) throws Exception {
        try (FakeServer store = FakeServer.responding("")) {
            assertRefused(connect, store.port());
        }
    }

    @ParameterizedTest
    @MethodSource("connections")
    void onlyARuleLetsACommandWriteToAnOpenConnection(Scenario connect) throws Exception {
        try (ServerSocket store = FakeServer.listen()) {
            int port = store.getLocalPort();
            Scenario write = () -> kept.write().call();
            read(connect, port);
            read(write, port);
            command(write, "-127.0.0.1:" + port, port);
            assertNull(replica.directCall("localhost", port));
            assertRefused(write, port);
            read(RefusalsTest::flushAndClose, port);
            try (Socket accepted = store.accept()) {
                accepted.setSoTimeout((int) Jvm.PATIENCE.toMillis());
                assertEquals(2, accepted.getInputStream().readAllBytes().length);
            }
        }
    }

    @Test
    void aWebSocketIsRefused() throws Exception {
        try (FakeServer service = FakeServer.responding("")) {
            assertRefused(RefusalsTest::openWebSocket, service.port());
            assertNull(service.take());
        }
    }

    @Test
    void telemetryAndAcceptedConnectionsAreLeftAlone() throws Exception {
        try (FakeServer collector = FakeServer.responding("")) {
            command(
                    () -> {
                        new SocketHandler("localhost", port()).close();
                        return "";
                    },
                    "",
                    collector.port());
        }
        read(
                () -> {
                    try (ServerSocket server = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
                        Socket client = new Socket(server.getInetAddress(), server.getLocalPort());
                        keep(server.accept());
                        return keep(client, kept.write());
                    }
                },
                0);
        command(() -> kept.write().call(), "", 0);
    }

    @Test
    void aDetachedCommandIsOnlyReportedAfterItsResponse() throws Exception {
        try (FakeServer store = FakeServer.responding("")) {
            Scenario start = () -> {
                InetSocketAddress address = address();
                FutureTask<Object> late = new FutureTask<>(() -> {
                    Gates.pass("/pass/detached");
                    SocketChannel.open(address).close();
                    return "";
                });
                new Thread(late).start();
                return keep(() -> {}, () -> await(late));
            };
            run(start, Replica.header(4000, Replica.LOG_TIME) + " - - key 0", "", store.port());
            read(() -> Gates.open("/detached") + kept.write().call(), store.port());
            assertTrue(replica.directCall("localhost", store.port()).startsWith("tcp "));
            assertFalse(replica.isBlocked(4000));
        }
    }

    @Test
    void aCommandCannotSendOnAnOpenWebSocket() throws Exception {
        try (FakeServer service = new FakeServer(RefusalsTest::acceptWebSocket)) {
            read(RefusalsTest::openWebSocket, service.port());
            assertRefused(() -> kept.write().call(), service.port());
        }
    }

    private static void acceptWebSocket(FakeServer.Request request, OutputStream output) throws Exception {
        String key = request.headers().get("sec-websocket-key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
        byte[] digest = MessageDigest.getInstance("SHA-1").digest(key.getBytes(StandardCharsets.US_ASCII));
        FakeServer.write(
                output,
                "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: "
                        + Base64.getEncoder().encodeToString(digest) + "\r\n\r\n");
    }

    private static Object openWebSocket() throws Exception {
        WebSocket socket = await(HttpClient.newHttpClient()
                .newWebSocketBuilder()
                .buildAsync(URI.create("ws://localhost:" + port()), new WebSocket.Listener() {}));
        return keep(socket::abort, () -> await(socket.sendText("order", true)));
    }

    private static Object keep(Socket socket) throws IOException {
        OutputStream output = new BufferedOutputStream(socket.getOutputStream());
        return keep(output, () -> {
            output.write(1);
            output.flush();
            return "";
        });
    }

    private static Object keep(Closeable socket, Callable<?> write) {
        kept = new Connection(socket, write);
        return "";
    }

    /** A buffer still has the refused byte. */
    private static Object flushAndClose() {
        try {
            kept.socket().close();
            return "closed";
        } catch (IOException error) {
            return "closed without flushing";
        }
    }
}
