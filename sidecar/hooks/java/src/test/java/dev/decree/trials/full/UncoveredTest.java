package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.uuid.Generators;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.ScenarioServer;
import java.util.List;
import org.bson.types.ObjectId;
import org.junit.jupiter.api.Test;

class UncoveredTest {
    @Test
    void eachLibraryIsNamedOnceWhenItsGeneratorLoads() throws Exception {
        try (Replica replica = Replica.of(ScenarioServer.class)) {
            replica.command(() -> Generators.randomBasedGenerator().generate());
            assertEquals(List.of(), warnings(replica));

            replica.command(() -> new ObjectId());
            replica.command(() -> Generators.timeBasedEpochGenerator().generate());
            replica.read(() -> Generators.timeBasedGenerator().generate());
            assertEquals(
                    List.of(warning("ObjectId in bson"), warning("time-based UUIDs in java-uuid-generator")),
                    warnings(replica));
            assertEquals(204, replica.probe().statusCode());
        }
    }

    private static String warning(String subject) {
        return "decree: warning: the hook does not cover " + subject
                + ". Replicas diverge if a command stores or returns them.";
    }

    private static List<String> warnings(Replica replica) throws Exception {
        return replica.output()
                .lines()
                .filter(line -> line.startsWith("decree:"))
                .toList();
    }
}
