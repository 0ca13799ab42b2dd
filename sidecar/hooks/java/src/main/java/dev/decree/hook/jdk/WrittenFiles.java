package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.CallStack;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;

/** Stops a command before it writes a file that the copies of {@code decree dev} share. */
public final class WrittenFiles {
    private static final String VARIABLE = "DECREE_WRITABLE";
    private static final String PROVIDER = "sun/nio/fs/UnixFileSystemProvider";
    /** {@code decree dev} ends the process much sooner. */
    private static final long BLOCKED_MILLIS = 30_000;
    /** The bit in the mode of a {@code RandomAccessFile}. */
    private static final int READ_WRITE = 2;

    private static File hookDirectory;
    private static Pattern writable;

    private WrittenFiles() {}

    public static void configure(File directory) {
        hookDirectory = directory;
    }

    /** Returns no rules unless {@code decree dev} asks for the check. */
    public static List<Rule> rules() {
        if (System.getenv(VARIABLE) == null) {
            return List.of();
        }
        writable = Pattern.compile(System.getenv(VARIABLE), Pattern.CASE_INSENSITIVE);
        Advice open = before(call(WrittenFiles.class, "openChannel", argument(0), argument(1)));
        return List.of(
                bestEffortRule(
                        "java/io/FileOutputStream",
                        "open(String, boolean)",
                        before(call(WrittenFiles.class, "write", argument(0)))),
                bestEffortRule(
                        "java/io/RandomAccessFile",
                        "open(String, int)",
                        before(call(WrittenFiles.class, "openRandomAccess", argument(0), argument(1)))),
                bestEffortRule(
                        "java/io/File", "renameTo(File)", before(call(WrittenFiles.class, "write", argument(0)))),
                bestEffortRule(
                        PROVIDER, "newByteChannel(..) | newFileChannel(..) | newAsynchronousFileChannel(..)", open),
                bestEffortRule(
                        PROVIDER, "copy(..) | move(..)", before(call(WrittenFiles.class, "write", argument(1)))));
    }

    public static void openRandomAccess(String name, int mode) {
        if ((mode & READ_WRITE) != 0) {
            write(name);
        }
    }

    public static void openChannel(Path path, Set<?> options) {
        if (options.contains(StandardOpenOption.WRITE) || options.contains(StandardOpenOption.APPEND)) {
            write(path);
        }
    }

    /** Takes a file's name, as a string, a {@code File} or a {@code Path}. Never returns if the file is shared. */
    public static void write(Object name) {
        Command command = Scopes.loggedCommand();
        if (command == null || name == null) {
            return;
        }
        Scopes.suspend();
        try {
            Path file = Path.of(name.toString()).toAbsolutePath().normalize();
            if (!file.startsWith(hookDirectory.toPath()) && !isWritable(file.toString())) {
                String resolved = file.toFile().getCanonicalPath();
                if (!isWritable(resolved) && !CallStack.isLogging()) {
                    refuse(command, resolved);
                }
            }
        } catch (IOException | InvalidPathException ignored) {
            // The application's own call reports that.
        } finally {
            Scopes.exit();
        }
    }

    private static boolean isWritable(String file) {
        return writable.matcher(file).find();
    }

    /** An exception would let the command choose another outcome. */
    private static void refuse(Command command, String file) throws IOException {
        try (OutputStream output = new FileOutputStream(new File(hookDirectory, "status/refused"), true)) {
            output.write((command.request() + " " + file + "\n").getBytes(StandardCharsets.UTF_8));
            Thread.sleep(BLOCKED_MILLIS);
        } catch (InterruptedException ignored) {
            // The process ends either way.
        } finally {
            Runtime.getRuntime().halt(1);
        }
    }
}
