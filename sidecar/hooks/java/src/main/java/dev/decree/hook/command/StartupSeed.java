package dev.decree.hook.command;

import java.io.File;
import java.io.FileInputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.concurrent.locks.LockSupport;

/** Reads the log's seed for the values of start-up and of static initializers. */
public final class StartupSeed {
    private static final long POLL_NANOS = 20_000_000;
    private static final int MAX_POLLS = 30_000;

    private static File file;
    private static volatile byte[] seed;

    private StartupSeed() {}

    public static void configure(File seedFile) {
        file = seedFile;
    }

    /** Waits until the sidecar has read the log. The result is empty if the log has no seed. */
    static byte[] get() {
        for (int polls = 0; seed == null; polls++) {
            String text = read();
            if (!text.equals("?")) {
                seed = HexFormat.of().parseHex(text);
            } else if (polls < MAX_POLLS) {
                LockSupport.parkNanos(POLL_NANOS);
            } else {
                System.err.println("decree: exiting, because the sidecar has not read the log's start-up seed.");
                Runtime.getRuntime().halt(1);
            }
        }
        return seed;
    }

    private static String read() {
        try (InputStream input = new FileInputStream(file)) {
            return new String(input.readAllBytes(), StandardCharsets.ISO_8859_1);
        } catch (FileNotFoundException missing) {
            return file.exists() ? "?" : "";
        } catch (IOException failed) {
            return "?";
        }
    }
}
