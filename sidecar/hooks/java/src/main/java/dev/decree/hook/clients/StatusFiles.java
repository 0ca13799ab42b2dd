package dev.decree.hook.clients;

import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;

/** Writes the files in the hook's directory {@code status}. */
final class StatusFiles {
    private StatusFiles() {}

    /** The sidecar never sees a partial file, and may run as another user. A command must not fail for want of one. */
    static void replace(File directory, String name, String text) {
        File draft = new File(directory, "draft-" + name);
        try (OutputStream output = new FileOutputStream(draft)) {
            output.write(text.getBytes(StandardCharsets.US_ASCII));
        } catch (IOException error) {
            return;
        }
        draft.setReadable(true, false);
        draft.setWritable(false, false);
        draft.setWritable(true, true);
        draft.renameTo(new File(directory, name));
    }
}
