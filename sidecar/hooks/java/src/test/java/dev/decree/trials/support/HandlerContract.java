package dev.decree.trials.support;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replica.header;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.io.IOException;
import java.net.http.HttpRequest;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/**
 * How running handlers block commands on every server. The program has three more routes. Two use {@link Gates}:
 *
 * <ul>
 *   <li>{@code /pending/GATE} returns to the server at once, and responds when the gate opens
 *   <li>{@code /open/GATE} opens the gate
 *   <li>{@code /fetch/PORT} responds with {@link Programs#fetch}
 * </ul>
 */
public abstract class HandlerContract extends AdmissionContract {
    /** A wait that outlasts the test's patience. */
    protected static final long LONG_WAIT = 2 * Jvm.PATIENCE.toMillis();

    private final List<String> closedGates = new ArrayList<>();
    private int gateCount;

    /** Returns whether the program handles requests on threads that may block. */
    protected abstract boolean hasWorkerThreads();

    @AfterEach
    void endAllHandlers() throws Exception {
        for (String gate : closedGates) {
            open(gate);
        }
        closedGates.clear();
        awaitRunning();
    }

    @Test
    void aCommandHasOnlyItsOwnRoutesAndNamesItselfInAReport() throws Exception {
        try (FakeServer sidecar = FakeServer.responding("recorded");
                FakeServer service = FakeServer.responding("direct")) {
            String routes = sidecar.address() + " llm=http://" + service.address();
            String path = "/fetch/" + service.port();
            for (String header : new String[] {Replica.header(1, Replica.LOG_TIME), null}) {
                HttpRequest.Builder request = replica().request(path, header).header("decree-hook-routes", routes);
                String body = replica().body(replica().send(request.POST(HttpRequest.BodyPublishers.noBody())));
                assertEquals(header == null ? "direct" : "recorded", body);
            }
            assertNull(replica().directCall("127.0.0.1", service.port()));

            assertEquals("direct", post(path + "?key=secret", Replica.header(2, Replica.LOG_TIME)));
            assertEquals(
                    "http " + service.address().replace(':', ' ') + " POST " + path + "\n",
                    replica().directCall("127.0.0.1", service.port()));
        }
    }

    @Test
    void anAsynchronousHandlerRunsUntilItsRequestCompletes() throws Exception {
        String gate = newGate();
        Exchange pending = send("/pending" + gate, command("- a k 0"));
        awaitRunning("a");
        open(gate);
        assertEquals(200, pending.head().status());
        awaitRunning();
        assertRuns("- b k 0");
    }

    @Test
    void aHandlerBlocksOnlyItsOwnKey() throws Exception {
        startPending("- a k 0", "a");
        startPending("- b other 0", "a", "b");
        assertBlocked("- c k 0", "a");
        assertBlocked("- c other 20", "b");
        assertRuns("- c third 0");
    }

    @Test
    void aStarConflictsWithEveryKey() throws Exception {
        String gate = startPending("- a k 0", "a");
        assertBlocked("- b * 0", "a");
        open(gate);
        awaitRunning();
        startPending("- b * 0", "b");
        assertBlocked("- c k 0", "b");
    }

    @Test
    void readsAndCommandsWithFiveFieldsAreNeverBlocked() throws Exception {
        startPending("- a * 0", "a");
        assertEquals(200, send("/values", "none").head().status());
        assertEquals(200, send("/values", header(4, 1, LOG_TIME)).head().status());
        assertEquals(200, send("/values", header(5, 1, LOG_TIME)).head().status());
    }

    @Test
    void theApplicationNeverSeesARefusedCommand() throws Exception {
        String gate = startPending("- a k 0", "a");
        assertRefused("handler", send("/open" + gate, command("- b k 0")).head(), "a");
        assertBlocked("- b k 0", "a");
    }

    @Test
    void aReleasedHandlerIsListedButBlocksNothing() throws Exception {
        startPending("- a k 0", "a");
        startPending("- b other 0", "a", "b");
        assertRuns("- - k release");
        assertRuns("- - k 0");
        assertBlocked("- - * 0", "b");
        awaitRunning("a", "b");
    }

    @Test
    void anUntrackedCommandIsBlockedButBlocksNothing() throws Exception {
        send("/pending" + newGate(), command("- - k 0"));
        startPending("- a other 0", "a");
        assertRuns("- - k 0");
        assertBlocked("- - other 0", "a");
    }

    @Test
    void aRetryDoesNotEndTheEarlierAttempt() throws Exception {
        startPending("- a k 0", "a");
        assertBlocked("- a k 0", "a");
        startPending("- b other 0", "a", "b");
        assertRuns("- a k release");
        awaitRunning("a", "b");
    }

    @Test
    void aClosedConnectionEndsAHandlerThatNeverResponds() throws Exception {
        Exchange pending = send("/pending/never", command("- a k 0"));
        awaitRunning("a");
        startPending("- b other 0", "a", "b");
        pending.close();
        awaitRunning("b");
    }

    @Test
    void aBlockedCommandIsHeldOnlyOnAWorkerThread() throws Exception {
        String gate = startPending("- a k 0", "a");
        Exchange blocked = send("/values", command("- b k " + LONG_WAIT));
        if (hasWorkerThreads()) {
            assertBlocked("- c k 50", "a");
            open(gate);
            assertEquals(200, blocked.head().status());
        } else {
            assertRefused("handler", blocked.head(), "a");
        }
    }

    /** Returns {@code /GATE} for a gate that opens at the end of the test, if not before. */
    protected final String newGate() {
        String gate = "/gate" + gateCount++;
        closedGates.add(gate);
        return gate;
    }

    protected final void open(String gate) throws IOException {
        assertEquals(200, send("/open" + gate, "none").head().status());
    }

    protected final void assertBlocked(String conditions, String... blockers) throws IOException {
        assertRefused("handler", send("/values", command(conditions)).head(), blockers);
    }

    private void assertRuns(String conditions) throws IOException {
        assertEquals(200, send("/values", command(conditions)).head().status());
    }

    /** Starts a handler, waits until the probe lists these labels, and returns the handler's gate. */
    private String startPending(String conditions, String... running) throws Exception {
        String gate = newGate();
        send("/pending" + gate, command(conditions));
        awaitRunning(running);
        return gate;
    }
}
