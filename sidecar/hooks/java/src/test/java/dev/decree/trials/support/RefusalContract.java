package dev.decree.trials.support;

import static dev.decree.trials.support.ScenarioServer.parameter;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetSocketAddress;
import java.net.http.HttpResponse;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;

/** Runs scenarios that talk to a server on a local {@link #port}, and checks how generator 8 refuses them. */
public abstract class RefusalContract {
    /** Each command has its own slot in the hook's file. */
    private static final AtomicLong POSITIONS = new AtomicLong(5000);

    protected Replica replica;

    /** Returns the port of the running scenario's server. */
    public static int port() {
        return Integer.parseInt(parameter("port"));
    }

    public static InetSocketAddress address() {
        return new InetSocketAddress("localhost", port());
    }

    static String message(String address) {
        return "Decree refused this command's connection to " + address + ", because every replica would repeat it."
                + " The command's earlier changes and calls stand. Send the effect from a subscription, or add the"
                + " address to allowDirect if repeating it is harmless.";
    }

    @BeforeEach
    void chooseReplica() throws Exception {
        replica = Replicas.withRoomForReports();
    }

    @AfterEach
    void checkForWarnings() throws Exception {
        assertFalse(replica.output().contains("decree: "), replica.output());
    }

    /** Asserts that a command gets the refusal in an exception, and that the sidecar can learn of it. */
    protected void assertRefused(Scenario scenario, int port) throws Exception {
        long position = POSITIONS.incrementAndGet();
        HttpResponse<String> response = run(scenario, Replica.header(position, Replica.LOG_TIME), "", port);
        assertEquals(500, response.statusCode(), response.body());
        assertTrue(response.body().contains(message("localhost:" + port)), response.body());
        assertTrue(replica.isBlocked(position));
        String report = replica.directCall("localhost", port);
        assertTrue(report.startsWith("refused localhost " + port + " GET /"), report);
    }

    /** Runs a command with this rule, which may be empty. Asserts that it succeeds, and returns its result. */
    protected String command(Scenario scenario, String rule, int port) throws Exception {
        long position = POSITIONS.incrementAndGet();
        HttpResponse<String> response = run(scenario, Replica.header(position, Replica.LOG_TIME), rule, port);
        assertEquals(200, response.statusCode(), response.body());
        assertFalse(replica.isBlocked(position));
        return response.body();
    }

    protected String read(Scenario scenario, int port) throws Exception {
        HttpResponse<String> response = run(scenario, null, "", port);
        assertEquals(200, response.statusCode(), response.body());
        return response.body();
    }

    /** No scenario calls the sidecar, so its address is one that nothing listens on. */
    protected HttpResponse<String> run(Scenario scenario, String header, String rule, int port) throws Exception {
        return Programs.await(replica.send(replica.request(scenario.path(), header)
                .header("port", String.valueOf(port))
                .header("decree-hook-routes", ("127.0.0.1:1 " + rule).strip())));
    }
}
