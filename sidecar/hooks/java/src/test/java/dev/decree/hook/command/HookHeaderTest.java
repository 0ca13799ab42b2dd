package dev.decree.hook.command;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class HookHeaderTest {
    private static final String TOKEN = "ab".repeat(32);
    private static final String ENTROPY = "0f".repeat(32);

    private final HookHeader header = new HookHeader(TOKEN);

    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3, 4, 5})
    void everyGeneratorIsAccepted(int generator) {
        Scope scope = header.parseCommand(TOKEN + " " + generator + " 18446744073709551615 1234 " + ENTROPY);
        assertEquals("18446744073709551615", scope.command().position());
        assertEquals(1234, scope.clock().read());
        assertFalse(scope.command().isLoad());
    }

    @Test
    void aSnapshotLoadHasNoPosition() {
        assertTrue(
                header.parseCommand(TOKEN + " 4 load 1234 " + ENTROPY).command().isLoad());
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "probe",
                "6 1 1 E",
                ", 1 1 E",
                "4 -1 1 E",
                "4  1 E",
                "4 1 1234567890123456 E",
                "4 1 1 E0",
                "4 1 1 E 1"
            })
    void aMalformedValueIsNoCommand(String fields) {
        assertNull(header.parseCommand(TOKEN + " " + fields.replace("E", ENTROPY)));
    }

    @Test
    void onlyThePodsTokenIsTrusted() {
        String other = "ab".repeat(31) + "ac";
        assertTrue(header.isProbe(TOKEN + " probe"));
        assertFalse(header.isProbe(other + " probe"));
        assertFalse(header.isProbe(TOKEN));
        assertNull(header.parseCommand(other + " 4 1 1 " + ENTROPY));
    }

    @Test
    void aDamagedTokenIsRejected() {
        assertThrows(IllegalArgumentException.class, () -> new HookHeader(""));
    }
}
