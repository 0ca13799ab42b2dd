package dev.decree.trials.support;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.jar.JarEntry;
import java.util.jar.JarOutputStream;
import java.util.jar.Manifest;
import java.util.stream.Stream;

/** Starts JVMs of the JDK under test, which the property {@code hook.jdk} names. */
public final class Jvm {
    /** The bound for every wait. It allows for a busy machine. */
    public static final Duration PATIENCE = Duration.ofMinutes(3);

    public static final Path HOOK_CLASSES = Path.of("target/classes").toAbsolutePath();
    public static final Path TEST_CLASSES = Path.of("target/test-classes").toAbsolutePath();
    public static final String CLASS_PATH = System.getProperty("java.class.path");

    private Jvm() {}

    /** Returns the path of one of the JDK's programs. */
    public static String tool(String name) {
        return Path.of(System.getProperty("hook.jdk", System.getProperty("java.home")), "bin", name)
                .toString();
    }

    /** Returns a {@code java} command that also verifies the JDK's own classes, as the hook edits those. */
    public static ProcessBuilder java(List<String> arguments) {
        List<String> command =
                new ArrayList<>(List.of(tool("java"), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xverify:all"));
        command.addAll(arguments);
        return new ProcessBuilder(command);
    }

    /** Runs a program to its end, and returns its output. It must succeed. */
    public static String run(ProcessBuilder program, Duration patience) throws IOException, InterruptedException {
        Path output = newDirectory().resolve("output");
        Process process = program.redirectErrorStream(true)
                .redirectOutput(output.toFile())
                .start();
        try {
            assertTrue(process.waitFor(patience.toSeconds(), TimeUnit.SECONDS), "the program did not end");
            assertEquals(0, process.exitValue(), Files.readString(output));
            return Files.readString(output);
        } finally {
            process.destroyForcibly();
        }
    }

    /** Creates a directory below {@code target}. Its name has a space, as a user's may. */
    public static Path newDirectory() throws IOException {
        return Files.createTempDirectory(
                Files.createDirectories(Path.of("target/runs").toAbsolutePath()), "a run");
    }

    /** Writes a jar with the class files of some directories. */
    public static void writeJar(Path jar, Manifest manifest, Path... directories) throws IOException {
        try (JarOutputStream output = new JarOutputStream(Files.newOutputStream(jar), manifest)) {
            for (Path directory : directories) {
                try (Stream<Path> files = Files.walk(directory)) {
                    for (Path file : files.filter(path -> path.toString().endsWith(".class"))
                            .toList()) {
                        output.putNextEntry(
                                new JarEntry(directory.relativize(file).toString()));
                        Files.copy(file, output);
                    }
                }
            }
        }
    }
}
