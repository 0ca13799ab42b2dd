package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.replaceResult;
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
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** Lists the files that commands write in {@code status/written}, so that {@code decree dev} finds shared ones. */
public final class WrittenFiles {
    private static final String VARIABLE = "DECREE_REPORT_WRITES";
    private static final String PROVIDER = "sun/nio/fs/UnixFileSystemProvider";
    private static final int MAX_FILES = 256;
    /** The bit in the mode of a {@code RandomAccessFile}. */
    private static final int READ_WRITE = 2;

    private static final Set<String> REPORTED = new HashSet<>();

    private static File hookDirectory;

    private WrittenFiles() {}

    public static void configure(File directory) {
        hookDirectory = directory;
    }

    /** Returns no rules unless the sidecar asks for the list. */
    public static List<Rule> rules() {
        if (System.getenv(VARIABLE) == null) {
            return List.of();
        }
        Advice open = after(call(WrittenFiles.class, "openChannel", argument(0), argument(1)));
        return List.of(
                bestEffortRule(
                        "java/io/FileOutputStream",
                        "open(String, boolean)",
                        after(call(WrittenFiles.class, "write", argument(0)))),
                bestEffortRule(
                        "java/io/RandomAccessFile",
                        "open(String, int)",
                        after(call(WrittenFiles.class, "openRandomAccess", argument(0), argument(1)))),
                bestEffortRule(
                        "java/io/File",
                        "renameTo(File)",
                        replaceResult(call(WrittenFiles.class, "rename", argument(0)))),
                bestEffortRule(
                        PROVIDER, "newByteChannel(..) | newFileChannel(..) | newAsynchronousFileChannel(..)", open),
                bestEffortRule(PROVIDER, "copy(..) | move(..)", after(call(WrittenFiles.class, "write", argument(1)))));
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

    public static boolean rename(boolean hasSucceeded, File target) {
        if (hasSucceeded) {
            write(target);
        }
        return hasSucceeded;
    }

    /** Takes a file's name, as a string, a {@code File} or a {@code Path}. */
    public static void write(Object name) {
        Command command = Scopes.loggedCommand();
        if (command == null) {
            return;
        }
        Scopes.suspend();
        try {
            Path file = Path.of(name.toString()).toAbsolutePath().normalize();
            if (!isExempt(file)) {
                report(command, file.toString());
            }
        } catch (IOException | InvalidPathException ignored) {
            // The list only serves a warning.
        } finally {
            Scopes.exit();
        }
    }

    private static boolean isExempt(Path file) {
        return file.startsWith("/dev")
                || file.startsWith("/proc")
                || file.startsWith(hookDirectory.toPath())
                || file.toString().contains("\n")
                || CallStack.isLogging();
    }

    private static synchronized void report(Command command, String file) throws IOException {
        if (REPORTED.size() >= MAX_FILES || !REPORTED.add(file)) {
            return;
        }
        try (OutputStream output = new FileOutputStream(new File(hookDirectory, "status/written"), true)) {
            output.write((command.request() + " " + file + "\n").getBytes(StandardCharsets.UTF_8));
        }
    }
}
