package dev.decree.trials;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.EditEverything;
import dev.decree.trials.support.Jvm;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.jar.Attributes;
import java.util.jar.Manifest;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Has the JVM's verifier check the class editor's output for real classes. See {@link EditEverything}. */
class ClassEditorTest {
    private static final Duration PATIENCE = Duration.ofMinutes(15);

    @Test
    void everyClassOfTheJdkIsValidAfterEditing() throws Exception {
        String summary = verify(List.of());
        assertTrue(verifiedClasses(summary) > 20_000, summary);
    }

    /**
     * These are the tests' own libraries, or the jars below the directory that the property {@code hook.jars} names.
     */
    @Test
    void everyClassOfTheLibrariesIsValidAfterEditing() throws Exception {
        String directory = System.getProperty("hook.jars", "");
        try (Stream<Path> files = directory.isEmpty()
                ? Stream.of(Jvm.CLASS_PATH.split(File.pathSeparator)).map(Path::of)
                : Files.walk(Path.of(directory))) {
            String summary = verify(files.map(Path::toString)
                    .filter(file -> file.endsWith(".jar"))
                    .toList());
            assertTrue(verifiedClasses(summary) > 500, summary);
        }
    }

    private static String verify(List<String> jars) throws Exception {
        Manifest manifest = new Manifest();
        manifest.getMainAttributes().put(Attributes.Name.MANIFEST_VERSION, "1.0");
        manifest.getMainAttributes().putValue("Premain-Class", EditEverything.class.getName());
        manifest.getMainAttributes().putValue("Can-Retransform-Classes", "true");
        Path agent = Jvm.newDirectory().resolve("agent.jar");
        Jvm.writeJar(agent, manifest, Jvm.HOOK_CLASSES, Jvm.TEST_CLASSES);

        ProcessBuilder java =
                Jvm.java(List.of("-Xbootclasspath/a:" + agent, "-javaagent:" + agent, "--add-modules=ALL-SYSTEM"));
        java.command().add(EditEverything.class.getName());
        java.command().addAll(jars);
        List<String> output = Jvm.run(java, PATIENCE).lines().toList();
        String summary = output.get(output.size() - 1);
        System.out.println(summary);
        return summary;
    }

    private static int verifiedClasses(String summary) {
        return Integer.parseInt(summary.split(" ")[0]);
    }
}
