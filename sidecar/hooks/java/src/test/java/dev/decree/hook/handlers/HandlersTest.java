package dev.decree.hook.handlers;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.decree.hook.command.Conditions;
import dev.decree.hook.handlers.Handlers.Admission;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class HandlersTest {
    private Path table;
    private Handlers handlers;

    @BeforeEach
    void createRegistry(@TempDir Path directory) {
        table = directory.resolve("handlers");
        handlers = new Handlers(table.toFile());
    }

    @Test
    void theTableHasAHandlersStartAndItsEndOnce() throws IOException {
        Files.writeString(table, "....");
        String fields = " " + ProcessIdentity.CURRENT + " k 4.7\n";
        Handler handler = admit("4.7", "k", false).handler();
        admit("0.refused", "k", false);
        admit("load", "k", true).handler().complete();
        assertEquals("....R" + fields, Files.readString(table));
        handler.complete();
        assertEquals("....E" + fields, Files.readString(table));
        admit("4.7", "k", false);
        handler.complete();
        assertEquals("....R" + fields, Files.readString(table));
    }

    @Test
    void aCommandRunsWithoutATable() {
        admit("4.7", "k", false);
        assertEquals(List.of("4.7"), handlers.labels());
        assertFalse(Files.exists(table));
    }

    @Test
    void onlyTheOldestHandlersAreListed() {
        List<String> labels = IntStream.range(0, 20).mapToObj(String::valueOf).toList();
        labels.forEach(label -> admit(label, label, false));
        assertEquals(labels.subList(0, 16), handlers.labels());
        assertEquals(labels.subList(0, 16), admit("a", "*", false).blockers());
    }

    @Test
    void aHandlerEndsWithTheLaterOfItsCompletionAndItsLastCall() {
        Handler handler = admit("a", "k", false).handler();
        HandlerCalls.enter(handler);
        HandlerCalls.enter(null);
        handler.complete();
        HandlerCalls.exit();
        assertEquals(List.of("a"), handlers.labels());
        HandlerCalls.exit();
        assertEquals(List.of(), handlers.labels());
    }

    @Test
    void aRetryKeepsItsLabelListedAfterTheEarlierAttemptEnds() {
        Handler earlier = admit("a", "k", false).handler();
        admit("a", "k", true);
        assertEquals(List.of("a"), handlers.labels());
        earlier.complete();
        earlier.complete();
        assertEquals(List.of("a"), admit("b", "k", false).blockers());
    }

    @Test
    void aFullRegistryForgetsAReleasedHandlerFirst() {
        admit("oldest", "other", false);
        for (int i = 0; i < Handlers.MAX_RUNNING; i++) {
            admit(String.valueOf(i), "k", true);
        }
        assertEquals(List.of("oldest", "1"), handlers.labels().subList(0, 2));
    }

    private Admission admit(String label, String key, boolean releases) {
        return handlers.admit(new Conditions("-", label, key, 0, releases), () -> false, () -> 0);
    }
}
