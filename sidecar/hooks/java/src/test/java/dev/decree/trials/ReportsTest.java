package dev.decree.trials;

import static dev.decree.trials.support.ScenarioServer.parameter;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.Upstream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.nio.channels.AsynchronousSocketChannel;
import java.nio.channels.SocketChannel;
import java.util.logging.SocketHandler;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** The reports of TCP connections. {@code RoutingContract} covers those of HTTP requests. */
class ReportsTest {
    private Replica replica;

    @BeforeEach
    void chooseReplica() throws Exception {
        replica = Replicas.withRoomForReports();
    }

    static Stream<Scenario> connections() {
        return Stream.of(
                () -> close(new Socket("localhost", address().getPort())),
                () -> close(SocketChannel.open(address())),
                () -> {
                    Socket socket = SocketChannel.open().socket();
                    socket.connect(address());
                    return close(socket);
                },
                () -> {
                    AsynchronousSocketChannel channel = AsynchronousSocketChannel.open();
                    Programs.await(channel.connect(address()));
                    return close(channel);
                });
    }

    @ParameterizedTest
    @MethodSource("connections")
    void onlyACommandsConnectionIsReported(Scenario connect) throws Exception {
        try (FakeServer mail = FakeServer.responding("")) {
            run(connect, null, mail.port());
            assertNull(replica.directCall("localhost", mail.port()));
            run(connect, Replica.header(1, 1, Replica.LOG_TIME), mail.port());
            assertEquals(
                    "tcp localhost " + mail.port() + " GET " + connect.path() + "\n",
                    replica.directCall("localhost", mail.port()));
        }
    }

    @Test
    void telemetryIsNotReported() throws Exception {
        try (FakeServer collector = FakeServer.responding("")) {
            Scenario export =
                    () -> close(new SocketHandler("localhost", address().getPort())::close);
            run(export, Replica.header(1, Replica.LOG_TIME), collector.port());
            assertNull(replica.directCall("localhost", collector.port()));
        }
    }

    @Test
    void aReadOfTheOwnClassIsNotReported() throws Exception {
        replica.command(() -> close(URI.create(Upstream.CLASS_URL).toURL().openStream()));
        assertNull(replica.directCall("127.0.0.1", URI.create(Upstream.URL).getPort()));
    }

    private void run(Scenario scenario, String header, Object value) throws Exception {
        replica.body(replica.send(replica.request(scenario.path(), header).header("value", value.toString())));
    }

    private static InetSocketAddress address() {
        return new InetSocketAddress("localhost", Integer.parseInt(parameter("value")));
    }

    private static Object close(AutoCloseable resource) throws Exception {
        resource.close();
        return "";
    }
}
