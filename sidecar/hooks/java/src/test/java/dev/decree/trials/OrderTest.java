package dev.decree.trials;

import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Replicas.second;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Scenario;
import java.lang.reflect.Method;
import java.time.DayOfWeek;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class OrderTest {
    private enum Size {
        TINY,
        SMALL,
        MEDIUM,
        LARGE,
        HUGE,
        GIANT
    }

    static Stream<Scenario> collections() {
        return Stream.of(
                () -> Set.of("a", "b"),
                () -> Set.of("a", "b").stream().toList(),
                () -> Set.of("a", "b", "c", "d", "e", "f", "g"),
                () -> Map.of("a", 1, "b", 2, "c", 3, "d", 4, "e", 5, "f", 6),
                () -> Set.of(Size.values()),
                () -> new HashSet<>(List.of(Size.values())),
                () -> new HashSet<>(List.of(DayOfWeek.values())));
    }

    @ParameterizedTest
    @MethodSource("collections")
    void aCollectionHasOneOrderInEveryJvm(Scenario collection) throws Exception {
        assertEquals(first().command(collection), second().read(collection));
    }

    @Test
    void methodsAreListedByName() throws Exception {
        Scenario names =
                () -> Stream.of(Bean.class.getMethods()).map(Method::getName).toList();
        assertEquals("[getAge, getCity, getName, getZone]", first().read(names));
    }

    private interface Bean {
        String getZone();

        String getName();

        int getAge();

        String getCity();
    }
}
