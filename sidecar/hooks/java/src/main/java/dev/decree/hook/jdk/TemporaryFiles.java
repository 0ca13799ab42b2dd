package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.List;

/**
 * Gives a command's temporary files the same names in every replica, from generator 8 on.
 *
 * <p>Replicas on one machine share the system's directory, so the name may be taken. The file then keeps its name, and
 * goes to a new directory below that one. In a directory of the application, the JDK gets a real random name instead.
 */
public final class TemporaryFiles {
    private static final String HELPER = "java/nio/file/TempFileHelper";
    private static final String GENERATOR = "java/io/File$TempDirectory";

    /** The creation of one file. */
    private static final class Creation {
        private final long number;
        private boolean isRetry;

        Creation(long number) {
            this.number = number;
        }
    }

    private static final ThreadLocal<Creation> CURRENT = new ThreadLocal<>();

    private TemporaryFiles() {}

    public static List<Rule> rules() {
        Advice begin = before(call(TemporaryFiles.class, "begin"));
        Edit number = Redirect.instanceMethod("java/security/SecureRandom", "nextLong", TemporaryFiles.class, "number");
        return List.of(
                rule(HELPER, "create(..)", begin),
                rule(
                        HELPER,
                        "generatePath(..)",
                        replaceArgument(2, call(TemporaryFiles.class, "choosePath", argument(2)))),
                rule(HELPER, number),
                rule("java/io/File", "createTempFile(String, String, File)", begin),
                rule(
                        GENERATOR,
                        "generateFile(..)",
                        replaceArgument(2, call(TemporaryFiles.class, "chooseFile", argument(2)))),
                rule(GENERATOR, number));
    }

    public static void begin() {
        CURRENT.remove();
        Scope scope = Scopes.currentWith(Capability.TEMPORARY_NAMES);
        Caller caller = scope == null ? null : Caller.findOutsideJdk();
        if (caller != null && !caller.isInfrastructure()) {
            byte[] bytes = new byte[Long.BYTES];
            scope.entropy().draw("temporary/".concat(caller.name()), bytes);
            CURRENT.set(new Creation(ByteBuffer.wrap(bytes).getLong()));
        }
    }

    public static long number(SecureRandom generator) {
        Creation creation = CURRENT.get();
        return creation == null ? generator.nextLong() : creation.number;
    }

    /** Takes the directory for each attempt, and returns the one to use. */
    public static Path choosePath(Path directory) throws IOException {
        Creation creation = CURRENT.get();
        if (creation == null) {
            return directory;
        }
        if (!creation.isRetry) {
            creation.isRetry = true;
            return directory;
        }
        CURRENT.remove();
        if (!directory.equals(FileSystems.getDefault().getPath(System.getProperty("java.io.tmpdir")))) {
            return directory;
        }
        Scopes.suspend();
        try {
            Path own = Files.createTempDirectory(directory, "decree");
            own.toFile().deleteOnExit();
            CURRENT.set(creation);
            return own;
        } finally {
            Scopes.exit();
        }
    }

    public static File chooseFile(File directory) throws IOException {
        return CURRENT.get() == null
                ? directory
                : choosePath(directory.toPath()).toFile();
    }
}
