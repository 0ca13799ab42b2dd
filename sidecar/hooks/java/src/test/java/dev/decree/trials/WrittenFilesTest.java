package dev.decree.trials;

import static dev.decree.trials.support.ScenarioServer.parameter;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import java.io.FileOutputStream;
import java.io.RandomAccessFile;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.logging.FileHandler;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A command is stopped before it writes a file that the copies of {@code decree dev} share. */
class WrittenFilesTest {
    private static final List<String> SHARED =
            List.of("channel", "copied", "moved", "random", "renamed", "stream", "string");

    @Test
    @Timeout(60)
    void aWriteOutsideTheWritablePathsIsReportedAndNeverHappens() throws Exception {
        Path directory = Jvm.newDirectory().toRealPath();
        Files.createSymbolicLink(directory.resolve("link"), Files.createDirectory(directory.resolve("own")));
        Map<String, String> environment = Map.of("DECREE_WRITABLE", "/OWN/");
        try (Replica replica = new Replica(environment, "-cp", Jvm.CLASS_PATH, ScenarioServer.class.getName())) {
            Path refused = replica.statusFile("refused");
            run(replica, () -> Files.writeString(file("read"), ""), null, directory);
            run(replica, WrittenFilesTest::writeOwnFiles, Replica.header(1, Replica.LOG_TIME), directory);
            assertFalse(Files.exists(refused));

            Scenario write = WrittenFilesTest::writeSharedFiles;
            run(replica, write, Replica.header(2, Replica.LOG_TIME), directory);
            while (!Files.exists(refused) || Files.readAllLines(refused).size() < SHARED.size()) {
                Thread.sleep(10);
            }
            String request = "GET " + write.path();
            Stream<String> lines = SHARED.stream().map(name -> request + " " + directory.resolve(name));
            assertEquals(
                    lines.toList(),
                    Files.readAllLines(refused).stream().sorted().toList());
            assertFalse(SHARED.stream().map(directory::resolve).anyMatch(Files::exists));
        }
    }

    @Test
    void nothingIsRefusedOutsideDecreeDev() throws Exception {
        Scenario write = () -> Files.writeString(file("shared"), "");
        run(Replicas.first(), write, Replica.header(1, Replica.LOG_TIME), Jvm.newDirectory());
        assertFalse(Files.exists(Replicas.first().statusFile("refused")));
    }

    private static Object writeOwnFiles() throws Exception {
        Files.writeString(file("own/a"), Files.readString(file("read")));
        Files.writeString(file("link/b"), "");
        new RandomAccessFile(file("read").toFile(), "r").close();
        new FileHandler(file("messages").toString()).close();
        return "";
    }

    /** Each write blocks its thread. */
    private static Object writeSharedFiles() {
        Path directory = file("");
        Path own = directory.resolve("own/a");
        List<Callable<Object>> writes = List.of(
                () -> FileChannel.open(
                        directory.resolve("channel"), StandardOpenOption.CREATE, StandardOpenOption.WRITE),
                () -> Files.copy(own, directory.resolve("copied")),
                () -> Files.move(own, directory.resolve("moved")),
                () -> new RandomAccessFile(directory.resolve("random").toFile(), "rw"),
                () -> own.toFile().renameTo(directory.resolve("renamed").toFile()),
                () -> new FileOutputStream(directory.resolve("stream").toFile()),
                () -> Files.writeString(directory.resolve("./string"), ""));
        writes.forEach(Executors.newCachedThreadPool()::submit);
        return "";
    }

    private static Path file(String name) {
        return Path.of(parameter("value")).resolve(name);
    }

    private static void run(Replica replica, Scenario scenario, String header, Path directory) throws Exception {
        replica.body(replica.send(replica.request(scenario.path(), header).header("value", directory.toString())));
    }
}
