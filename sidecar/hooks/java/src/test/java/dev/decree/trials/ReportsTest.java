package dev.decree.trials;

import static dev.decree.trials.support.ScenarioServer.parameter;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.Upstream;
import java.io.File;
import java.io.FileOutputStream;
import java.io.RandomAccessFile;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.nio.channels.AsynchronousSocketChannel;
import java.nio.channels.FileChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.logging.FileHandler;
import java.util.logging.SocketHandler;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** The reports of TCP connections and written files. {@code RoutingContract} covers those of HTTP requests. */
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

    @Test
    void eachFileThatACommandWritesIsListedOnce() throws Exception {
        Path directory = Jvm.newDirectory();
        Files.writeString(directory.resolve("read"), "");
        Scenario write = ReportsTest::writeFiles;
        run(write, null, Files.createDirectory(directory.resolve("by a read")));
        run(write, Replica.header(1, Replica.LOG_TIME), directory);

        String request = "GET " + write.path();
        List<String> expected = Stream.of("stream", "random", "string", "channel", "renamed", "moved", "copied")
                .map(name -> request + " " + directory.resolve(name))
                .toList();
        assertEquals(expected, Files.readAllLines(replica.statusFile("written")));
    }

    @Test
    void filesAreListedOnlyOnRequest() throws Exception {
        replica = Replicas.first();
        run(ReportsTest::writeFiles, Replica.header(1, Replica.LOG_TIME), Jvm.newDirectory());
        assertFalse(Files.exists(replica.statusFile("written")));
    }

    private static Object writeFiles() throws Exception {
        Path directory = Path.of(parameter("value"));
        File stream = directory.resolve("stream").toFile();
        new FileOutputStream(stream).close();
        new FileOutputStream(stream).close();
        new RandomAccessFile(directory.resolve("random").toFile(), "rw").close();
        Files.writeString(directory.resolve("./string"), "");
        FileChannel.open(directory.resolve("channel"), StandardOpenOption.CREATE, StandardOpenOption.WRITE)
                .close();
        stream.renameTo(directory.resolve("renamed").toFile());
        Files.move(directory.resolve("string"), directory.resolve("moved"));
        Files.copy(directory.resolve("moved"), directory.resolve("copied"));

        if (Files.exists(directory.resolve("read"))) {
            Files.readString(directory.resolve("read"));
            new RandomAccessFile(directory.resolve("read").toFile(), "r").close();
        }
        Files.writeString(directory.resolve("two\nlines"), "");
        new FileOutputStream("/dev/null").close();
        return close(new FileHandler(directory.resolve("log").toString())::close);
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
