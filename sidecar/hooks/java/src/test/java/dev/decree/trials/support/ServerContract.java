package dev.decree.trials.support;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replica.header;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * What the hook must do on every server. The program has three routes:
 *
 * <ul>
 *   <li>{@code /values} reads the body, and responds with {@link Programs#values}
 *   <li>{@code /async} responds with those after it has continued on another thread
 *   <li>{@code /headers} responds with the names of the request's headers
 * </ul>
 */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
public abstract class ServerContract {
    private static final int OVERLAPPING_COMMANDS = 20;

    private Replica replica;

    protected abstract Replica start() throws Exception;

    protected final Replica replica() {
        return replica;
    }

    @BeforeAll
    void startReplica() throws Exception {
        replica = start();
    }

    @AfterAll
    void stopReplica() throws IOException {
        replica.close();
        assertFalse(replica.output().contains("decree: "), replica.output());
    }

    @Test
    void theProbeListsTheGenerators() throws Exception {
        HttpResponse<String> response = replica.probe();
        assertEquals(204, response.statusCode());
        assertEquals(List.of("1,2,3,4,5,6,7,8"), response.headers().allValues("decree-hook"));
        assertEquals("", replica.status());
    }

    @ParameterizedTest
    @ValueSource(strings = {"/values", "/async"})
    void aCommandHasItsLogTimeAndEntropy(String path) throws Exception {
        String values = post(path, header(1, LOG_TIME));
        assertLogTime(values);
        assertNotEquals(values, post(path, header(2, LOG_TIME)));
        assertEquals(values, post(path, header(1, LOG_TIME)));
    }

    @ParameterizedTest
    @ValueSource(strings = {"/values", "/async"})
    void theSidecarsReadHasTheTimeOfTheReplay(String path) throws Exception {
        assertLogTime(post(path, Replica.readHeader(LOG_TIME)));
    }

    @Test
    void aLongBodyChangesNoValue() throws Exception {
        HttpRequest.BodyPublisher body = HttpRequest.BodyPublishers.ofByteArray(new byte[1 << 20]);
        String values = replica.body(
                replica.send(replica.request("/values", header(1, LOG_TIME)).POST(body)));
        assertEquals(post("/values", header(1, LOG_TIME)), values);
    }

    @ParameterizedTest
    @ValueSource(strings = {"/values", "/async"})
    void aReadAfterACommandHasRealValues(String path) throws Exception {
        post(path, header(1, LOG_TIME));
        assertRealTime(post(path, null));
    }

    @Test
    void aHeaderWithAnotherTokenIsIgnored() throws Exception {
        assertRealTime(post("/values", "f" + header(1, LOG_TIME).substring(1)));
    }

    @ParameterizedTest
    @ValueSource(strings = {Replica.TOKEN + " 4 1 1 " + Replica.TOKEN, Replica.TOKEN + " 9", "anything"})
    void theApplicationNeverSeesTheHeaders(String header) throws Exception {
        HttpRequest.Builder request =
                replica.request("/headers", header).header("decree-hook-routes", "127.0.0.1:1 a=http://a.invalid");
        String names = replica.body(replica.send(request.POST(HttpRequest.BodyPublishers.noBody())))
                .toLowerCase(Locale.ROOT);
        assertTrue(names.contains("host"), names);
        assertFalse(names.contains("decree"), names);
    }

    @ParameterizedTest
    @ValueSource(strings = {"/values", "/async"})
    void overlappingCommandsAndReadsKeepTheirOwnValues(String path) throws Exception {
        List<Future<HttpResponse<String>>> commands = new ArrayList<>();
        List<Future<HttpResponse<String>>> reads = new ArrayList<>();
        for (int position = 0; position < OVERLAPPING_COMMANDS; position++) {
            commands.add(replica.send(path, header(position, LOG_TIME + position)));
            reads.add(replica.send(path, null));
        }
        for (int position = 0; position < OVERLAPPING_COMMANDS; position++) {
            assertEquals(post(path, header(position, LOG_TIME + position)), replica.body(commands.get(position)));
            assertRealTime(replica.body(reads.get(position)));
        }
    }

    protected final String post(String path, String header) throws Exception {
        return replica.body(replica.send(path, header));
    }
}
