package dev.decree.trials.support;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replica.header;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;

/**
 * What the hook must do for every HTTP client. The scenarios call the {@link Upstream}, and return
 * {@link Upstream#withValues} from wherever the client delivers the response. A client should have only one connection,
 * so that commands have to wait for each other's.
 */
public abstract class ClientContract {
    private static final int OVERLAPPING_COMMANDS = 20;

    private final Scenario callUpstream;
    private final Scenario callOtherService;
    private final Scenario callOwnClass;

    protected ClientContract(Scenario callUpstream, Scenario callOtherService, Scenario callOwnClass) {
        this.callUpstream = callUpstream;
        this.callOtherService = callOtherService;
        this.callOwnClass = callOwnClass;
    }

    @Test
    void aCallCarriesItsPositionAndContinuesInItsCommand() throws Exception {
        String result = Replicas.assertDeterministic(callUpstream);
        assertTrue(result.startsWith("1 " + LOG_TIME + " "), result);
    }

    @Test
    void theCallsOfAReadAndOfASnapshotLoadAreMarkedAsNone() throws Exception {
        Replica replica = Replicas.first();
        String load = "%s 4 load %d %064x".formatted(Replica.TOKEN, LOG_TIME, 1);
        assertEquals("none", mark(replica.read(callUpstream)));
        assertEquals("none", mark(replica.readInReplay(LOG_TIME, callUpstream)));
        assertEquals("none", mark(replica.body(replica.send(callUpstream.path(), load))));
    }

    @Test
    void aCallToAnotherServiceIsNotMarked() throws Exception {
        assertEquals("unmarked", mark(Replicas.first().command(callOtherService)));
    }

    @Test
    void onlyACommandFromGenerator5OnMarksItsReadOfItsOwnClass() throws Exception {
        Replica replica = Replicas.first();
        assertEquals("1", mark(replica.commandOfGenerator(5, callOwnClass)));
        assertEquals("unmarked", mark(replica.commandOfGenerator(4, callOwnClass)));
        assertEquals("unmarked", mark(replica.read(callOwnClass)));
    }

    @Test
    void overlappingCommandsAndReadsKeepTheirOwnMarksAndValues() throws Exception {
        Replica replica = Replicas.first();
        List<Future<HttpResponse<String>>> commands = new ArrayList<>();
        List<Future<HttpResponse<String>>> reads = new ArrayList<>();
        for (int position = 0; position < OVERLAPPING_COMMANDS; position++) {
            commands.add(replica.send(callUpstream.path(), header(position, LOG_TIME)));
            reads.add(replica.send(callUpstream.path(), null));
        }
        for (int position = 0; position < OVERLAPPING_COMMANDS; position++) {
            String command = replica.body(commands.get(position));
            assertEquals(String.valueOf(position), mark(command));
            assertEquals(Replicas.second().command(position, callUpstream), command);
            String read = replica.body(reads.get(position));
            assertEquals("none", mark(read));
            assertRealTime(read.substring("none ".length()));
        }
    }

    private static String mark(String result) {
        return result.split(" ")[0];
    }
}
