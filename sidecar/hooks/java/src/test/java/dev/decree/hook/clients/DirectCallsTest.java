package dev.decree.hook.clients;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class DirectCallsTest {
    @TempDir
    private Path directory;

    @Test
    void aFileIsRewrittenAtMostOnceAMinute() throws IOException {
        DirectCalls calls = new DirectCalls(directory.toFile());
        Path file = directory.resolve("direct-pay.test_443");
        calls.write("https", "pay.test", 443, "POST /first", 0);
        calls.write(
                "https", "pay.test", 443, "POST /second", Duration.ofSeconds(59).toNanos());
        assertEquals("https pay.test 443 POST /first\n", Files.readString(file));
        calls.write(
                "https", "pay.test", 443, "POST /third", Duration.ofSeconds(60).toNanos());
        assertEquals("https pay.test 443 POST /third\n", Files.readString(file));
        assertEquals("rw-r--r--", PosixFilePermissions.toString(Files.getPosixFilePermissions(file)));
    }

    @Test
    void aHostCannotChooseThePathOrAddAField() throws IOException {
        String padding = "a".repeat(94);
        new DirectCalls(directory.toFile()).write("tcp", "../x y" + padding + "cut", 25, "POST /", 0);
        assertEquals(
                "tcp ../x_y" + padding + "cut 25 POST /\n",
                Files.readString(directory.resolve("direct-.._x_y" + padding + "_25")));
    }

    @Test
    void atMost32AddressesAreReported() {
        DirectCalls calls = new DirectCalls(directory.toFile());
        for (int port = 1; port < 40; port++) {
            calls.write("tcp", "mail.test", port, "POST /", 0);
        }
        assertEquals(32, directory.toFile().list().length);
    }

    @Test
    void aMissingDirectoryFailsNoCommand() {
        Path missing = directory.resolve("missing");
        new DirectCalls(missing.toFile()).write("tcp", "mail.test", 25, "POST /", 0);
        assertFalse(Files.exists(missing));
    }
}
