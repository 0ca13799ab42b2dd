package dev.decree.trials;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.ScenarioServer;
import java.util.HashSet;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The values of start-up derive from the log's seed. */
class StartupSeedTest {
    @Test
    void theFirstDrawWaitsForTheSeedAndOnlyALogWithoutOneHasThePublicValues() throws Exception {
        String unseeded = Replicas.first().read(ScenarioServer::drawnAtStartup);
        assertEquals(unseeded, drawn(""));
        String seeded = drawn("01".repeat(32));
        assertEquals(seeded, drawn("01".repeat(32)));
        assertEquals(3, new HashSet<>(List.of(unseeded, seeded, drawn("02".repeat(32)))).size());
    }

    private static String drawn(String seed) throws Exception {
        try (Replica replica = Replica.withSeed(seed)) {
            return replica.read(ScenarioServer::drawnAtStartup);
        }
    }
}
