package dev.decree.trials.full;

import static org.junit.jupiter.api.Assumptions.abort;

import dev.decree.trials.support.Jvm;
import java.io.File;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/** Starts installed servers on loopback. A test is skipped if its server is missing. */
final class StoreServers {
    private static final String UNPRIVILEGED = "nobody";

    private StoreServers() {}

    static Process startRedis(int port) throws Exception {
        ProcessBuilder redis =
                new ProcessBuilder("redis-server", "--bind", "127.0.0.1", "--port", String.valueOf(port), "--save", "");
        return start(redis.directory(Jvm.newDirectory().toFile()), port);
    }

    /** The user {@code shop} needs no password. The server may still be recovering when it listens. */
    static Process startPostgres(Path directory, int port) throws Exception {
        File[] versions = new File("/usr/lib/postgresql").listFiles();
        if (versions == null || versions.length == 0) {
            return abort("Postgres is not installed");
        }
        String programs = versions[0] + "/bin/";
        Jvm.run(
                unprivileged(directory, programs + "initdb", "-D", ".", "-U", "shop", "-A", "trust", "--no-sync"),
                Jvm.PATIENCE);
        return start(
                unprivileged(
                        directory,
                        programs + "postgres",
                        "-D",
                        ".",
                        "-h",
                        "127.0.0.1",
                        "-k",
                        "",
                        "-F",
                        "-p",
                        String.valueOf(port)),
                port);
    }

    /** Postgres does not run as root. */
    private static ProcessBuilder unprivileged(Path directory, String... program) throws IOException {
        List<String> command = new ArrayList<>();
        if (System.getProperty("user.name").equals("root")) {
            Files.setOwner(
                    directory,
                    directory.getFileSystem().getUserPrincipalLookupService().lookupPrincipalByName(UNPRIVILEGED));
            command.addAll(List.of("setpriv", "--reuid=" + UNPRIVILEGED));
        }
        command.addAll(List.of(program));
        return new ProcessBuilder(command).directory(directory.toFile());
    }

    private static Process start(ProcessBuilder program, int port) throws InterruptedException {
        Process server;
        try {
            server = program.redirectErrorStream(true)
                    .redirectOutput(ProcessBuilder.Redirect.DISCARD)
                    .start();
        } catch (IOException error) {
            return abort(error.getMessage());
        }
        while (server.isAlive() && !isListening(port)) {
            Thread.sleep(20);
        }
        return server;
    }

    private static boolean isListening(int port) {
        try {
            new Socket("127.0.0.1", port).close();
            return true;
        } catch (IOException error) {
            return false;
        }
    }
}
