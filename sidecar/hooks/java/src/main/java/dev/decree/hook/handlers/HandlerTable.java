package dev.decree.hook.handlers;

import dev.decree.hook.command.Conditions;
import dev.decree.hook.support.Status;
import java.io.File;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.charset.StandardCharsets;

/**
 * Records running handlers in a file, from which the sidecar learns that one has ended, or has died with its process.
 * The sidecar's {@code crds/wire/src/hook.rs} specifies the records. The lock of {@link Handlers} guards this object.
 */
final class HandlerTable {
    private static final int MAX_OFFSET_DIGITS = 9;

    private final File path;
    /** An interrupted thread would close a {@code FileChannel}. */
    private RandomAccessFile file;

    HandlerTable(File path) {
        this.path = path;
    }

    void recordStart(Conditions command) {
        String fields = String.join(" ", "R", ProcessIdentity.CURRENT, command.key(), command.label());
        write(command.label(), fields.concat("\n"));
    }

    void recordEnd(String label, boolean hasFailed) {
        write(label, hasFailed ? "E!" : "E");
    }

    private void write(String label, String text) {
        int offset = offsetOf(label);
        if (offset < 0) {
            return;
        }
        try {
            if (file == null) {
                file = openExisting();
            }
            file.seek(offset);
            file.write(text.getBytes(StandardCharsets.ISO_8859_1));
        } catch (IOException error) {
            Status.warnOnce("the hook cannot record its handlers (" + error
                    + "). Check that the application can write to " + path + ".");
        }
    }

    private RandomAccessFile openExisting() throws FileNotFoundException {
        if (!path.isFile()) {
            throw new FileNotFoundException(path.getPath());
        }
        return new RandomAccessFile(path, "rw");
    }

    /** Returns the number before the label's first dot, or a negative one if the handler has no record. */
    private static int offsetOf(String label) {
        int end = label.indexOf('.');
        if (end < 1 || end > MAX_OFFSET_DIGITS) {
            return -1;
        }
        try {
            return Integer.parseInt(label, 0, end, 10);
        } catch (NumberFormatException error) {
            return -1;
        }
    }
}
