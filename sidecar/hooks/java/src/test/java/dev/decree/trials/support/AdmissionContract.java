package dev.decree.trials.support;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replica.TOKEN;
import static dev.decree.trials.support.Replica.header;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.Exchange.Head;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** How the hook identifies its process and refuses requests on every server. It needs no further routes. */
public abstract class AdmissionContract extends ServerContract {
    private static final int LONG_BODY = 8 << 20;

    private final List<Exchange> exchanges = new ArrayList<>();

    @AfterEach
    void closeConnections() throws IOException {
        for (Exchange exchange : exchanges) {
            exchange.close();
        }
        exchanges.clear();
    }

    @Test
    void theProbeNamesTheProcess() throws Exception {
        assertTrue(process().matches(pidAndStart(replica().pid()) + "-[0-9a-f]{16}"), process());
        assertEquals(process(), process());
    }

    @Test
    void theProbeReportsOnlyAnotherProcessThatIsRunning() throws Exception {
        assertEquals("running", probe(" " + runningProcess()).headers().get("decree-hook-other"));
        for (String process : List.of(process(), endedProcess(), "-", "nonsense")) {
            Head head = probe(" " + process);
            assertEquals(204, head.status());
            assertNull(head.headers().get("decree-hook-other"), process);
        }
    }

    @Test
    void aReadIsServedOnlyByItsProcess() throws Exception {
        assertRealTime(post("/values", "process " + process()));
        assertFalse(post("/headers", "process " + process())
                .toLowerCase(Locale.ROOT)
                .contains("decree"));
        assertRefused("process", send("/values", "process " + endedProcess()).head());
    }

    @Test
    void aReadsClockLagsButStaysAtItsFloor() throws Exception {
        String floor = "4000000000000";
        assertEquals(floor, post("/values", TOKEN + " clock " + floor + " 50").split(" ")[0]);
        long before = System.currentTimeMillis();
        long shown = Long.parseLong(
                post("/values", TOKEN + " clock 0 1000 " + process()).split(" ")[0]);
        assertTrue(before <= shown + 1000 && shown + 1000 <= System.currentTimeMillis());
        assertRefused(
                "process",
                send("/values", TOKEN + " clock 0 50 " + endedProcess()).head());
    }

    @Test
    void aCommandRunsOnlyInItsProcess() throws Exception {
        String values = post("/values", header(1, LOG_TIME));
        for (String process : List.of(process(), "-", "~" + process(), "~" + endedProcess())) {
            assertEquals(values, post("/values", command(process + " - k 0")), process);
        }
        for (String process : List.of(endedProcess(), runningProcess(), "~" + runningProcess())) {
            assertRefused(
                    "process", send("/values", command(process + " a k 0")).head());
        }
        assertEquals(List.of(), probe("").running());
    }

    @Test
    void aLoadAcceptsTheSameFields() throws Exception {
        String load = "%s 5 load %d %s ".formatted(TOKEN, LOG_TIME, TOKEN);
        assertLogTime(post("/values", load + process() + " load * 0"));
        assertRefused(
                "process", send("/values", load + endedProcess() + " load * 0").head());
        awaitRunning();
    }

    @Test
    void aHandlerEndsWhileItsConnectionStaysOpen() throws Exception {
        for (String path : List.of("/values", "/async", "/headers", "/missing")) {
            send(path, command("- a k 0")).head();
            awaitRunning();
        }
    }

    @Test
    void aRefusalReachesAClientThatSendsALongBody() throws Exception {
        String header = command(endedProcess() + " a k 0");
        String length = "content-length: " + LONG_BODY;
        try (Exchange exchange = new Exchange(replica().port(), "/values", header, length, new byte[LONG_BODY])) {
            assertRefused("process", exchange.head());
        }
        String chunk = "10000\r\n" + "x".repeat(0x10000) + "\r\n";
        byte[] chunks = (chunk.repeat(LONG_BODY / 0x10000) + "0\r\n\r\n").getBytes(StandardCharsets.ISO_8859_1);
        try (Exchange exchange =
                new Exchange(replica().port(), "/values", header, "transfer-encoding: chunked", chunks)) {
            assertRefused("process", exchange.head());
        }
    }

    /** Returns the header of a command with these last four fields. */
    protected static String command(String conditions) {
        return header(1, LOG_TIME) + " " + conditions;
    }

    /** Sends a request on a new connection, which stays open until the test ends. */
    protected final Exchange send(String path, String header) throws IOException {
        Exchange exchange = new Exchange(replica().port(), path, header);
        exchanges.add(exchange);
        return exchange;
    }

    /** Waits until the probe lists exactly these labels. */
    protected final void awaitRunning(String... labels) throws Exception {
        long start = System.nanoTime();
        while (!probe("").running().equals(List.of(labels)) && System.nanoTime() - start < Jvm.PATIENCE.toNanos()) {
            Thread.sleep(10);
        }
        assertEquals(List.of(labels), probe("").running());
    }

    protected final void assertRefused(String cause, Head head, String... blockers) throws IOException {
        assertEquals(503, head.status());
        assertEquals("0", head.headers().get("content-length"));
        assertEquals(cause, head.headers().get("decree-hook-refused"));
        assertEquals(process(), head.headers().get("decree-hook-process"));
        assertEquals(List.of(blockers), head.running());
    }

    private Head probe(String suffix) throws IOException {
        try (Exchange exchange = new Exchange(replica().port(), "/.decree/hook", TOKEN + " probe" + suffix)) {
            return exchange.head();
        }
    }

    private String process() throws IOException {
        return probe("").headers().get("decree-hook-process");
    }

    private static String runningProcess() throws IOException {
        return pidAndStart(ProcessHandle.current().pid()) + "-0123456789abcdef";
    }

    /** The ID is in use, but by a process with another start time. */
    private static String endedProcess() {
        return ProcessHandle.current().pid() + "-1-0123456789abcdef";
    }

    /** The name {@code java} has no space, so the start time is the 22nd word. */
    private static String pidAndStart(long pid) throws IOException {
        return pid + "-" + Files.readString(Path.of("/proc/" + pid + "/stat")).split(" ")[21];
    }
}
