package dev.decree.hook.clients;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ClassAddressesTest {
    @Test
    void anAddressMatchesInEachSpellingOfItsHostAndOnlyWithItsPort(@TempDir Path directory) throws IOException {
        Path file = Files.writeString(directory.resolve("addresses"), "localhost:7072, Shop:80,[fd00::5]:80,$(UNSET)");
        ClassAddresses.configure(file.toFile());
        assertTrue(ClassAddresses.contains("127.0.0.1", 7072));
        assertTrue(ClassAddresses.contains("[::1]", 7072));
        assertTrue(ClassAddresses.contains("[fd00::5]", 80));
        assertTrue(ClassAddresses.contains("shop.", -1));
        assertFalse(ClassAddresses.contains("localhost", 80));
        assertFalse(ClassAddresses.contains("shop.example", 80));
    }
}
