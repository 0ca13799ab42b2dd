package dev.decree.trials.full;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.hibernate.id.uuid.UuidValueGenerator;
import org.hibernate.id.uuid.UuidVersion6Strategy;
import org.hibernate.id.uuid.UuidVersion7Strategy;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class HibernateTest {
    static Stream<Scenario> generators() {
        return Stream.of(() -> tenIds(UuidVersion6Strategy.INSTANCE), () -> tenIds(UuidVersion7Strategy.INSTANCE));
    }

    @ParameterizedTest
    @MethodSource("generators")
    void timeOrderedIdsDependOnNoEarlierRequest(Scenario ids) throws Exception {
        Replicas.first().read(ids);
        Replicas.first().command(9, LOG_TIME + 9, ids);
        Replicas.assertDeterministic(ids);
    }

    @ParameterizedTest
    @MethodSource("generators")
    void timeOrderedIdsIncrease(Scenario ids) throws Exception {
        String earlier = Replicas.first().command(1, LOG_TIME, ids);
        String later = Replicas.first().command(2, LOG_TIME + 1, ids);
        List<String> all = List.of((earlier + " " + later).split(" "));
        assertEquals(all.stream().sorted().distinct().toList(), all);
    }

    private static String tenIds(UuidValueGenerator generator) {
        return Stream.generate(() -> generator.generateUuid(null).toString())
                .limit(10)
                .collect(Collectors.joining(" "));
    }
}
