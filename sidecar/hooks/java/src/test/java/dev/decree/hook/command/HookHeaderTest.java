package dev.decree.hook.command;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.hook.command.HookHeader.Delivery;
import dev.decree.hook.command.HookHeader.Probe;
import dev.decree.hook.command.HookHeader.Read;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class HookHeaderTest {
    private static final String TOKEN = "ab".repeat(32);
    private static final String ENTROPY = "0f".repeat(32);

    private final HookHeader header = new HookHeader(TOKEN);

    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3, 4, 5, 6, 7})
    void everyGeneratorIsAccepted(int generator) {
        Scope scope = delivery(generator + " 18446744073709551615 1234 E").scope();
        assertEquals("18446744073709551615", scope.command().position());
        assertEquals(1234, scope.clock().read());
        assertTrue(scope.command().isInLog());
    }

    @Test
    void aSnapshotLoadHasNoPosition() {
        assertFalse(delivery("4 load 1234 E").scope().command().isInLog());
    }

    @Test
    void aReadInAReplayHasTheClocksAndNoGracePeriod() {
        Scope scope = delivery("5 read 1234 E").scope();
        assertTrue(scope.command().has(Capability.MONOTONIC_CLOCK));
        assertFalse(scope.command().has(Capability.SET_ORDER));
        assertTrue(scope.isLive());
        scope.command().finish();
        scope.resume();
        assertFalse(scope.isLive());
    }

    @Test
    void fourMoreFieldsAreTheConditions() {
        assertNull(delivery("5 1 1 E").conditions());
        assertEquals(
                new Conditions("~p", "a", "k", 250, false),
                delivery("5 1 1 E ~p a k 250").conditions());
        assertEquals(
                new Conditions("-", "-", "*", 0, true),
                delivery("5 load 1 E - - * release").conditions());
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "probe p q",
                "9 1 1 E",
                ", 1 1 E",
                "4 -1 1 E",
                "4  1 E",
                "4 1 1234567890123456 E",
                "4 1 1 E0",
                "4 1 1 E 1",
                "4 1 1 E - a k 0",
                "5 1 1 E - a k",
                "5 1 1 E - a k -1",
                "5 1 1 E -  k 0",
                "5 1 1 E - a k 0 0"
            })
    void aMalformedValueIsNoCommand(String fields) {
        assertNull(delivery(fields));
    }

    @Test
    void onlyThePodsTokenIsTrusted() {
        String other = "ab".repeat(31) + "ac";
        assertEquals(new Probe(null), header.parse(TOKEN + " probe"));
        assertEquals(new Probe("p"), header.parse(TOKEN + " probe p"));
        assertNull(header.parse(other + " probe"));
        assertNull(header.parse(TOKEN));
        assertNull(header.parse(other + " 4 1 1 " + ENTROPY));
    }

    @Test
    void aReadNeedsNoToken() {
        assertEquals(new Read("p", null), header.parse("process p"));
    }

    @Test
    void aReadsClockNeedsTheToken() {
        assertEquals(new Read(null, new ReadClock(7, 50)), header.parse(TOKEN + " clock 7 50"));
        assertEquals(new Read("p", new ReadClock(7, 50)), header.parse(TOKEN + " clock 7 50 p"));
        assertNull(header.parse(TOKEN + " clock 7"));
        assertNull(header.parse("clock 7 50"));
    }

    @Test
    void aDamagedTokenIsRejected() {
        assertThrows(IllegalArgumentException.class, () -> new HookHeader(""));
    }

    private Delivery delivery(String fields) {
        return (Delivery) header.parse(TOKEN + " " + fields.replace("E", ENTROPY));
    }
}
