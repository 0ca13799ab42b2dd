package dev.decree.trials.full;

import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class H2Test {
    static Stream<Scenario> functions() {
        return Stream.of(
                () -> select("RANDOM_UUID()"), () -> select("RAWTOHEX(SECURE_RAND(8))"), () -> select("RAND()"));
    }

    @ParameterizedTest
    @MethodSource("functions")
    void aRandomFunctionDependsOnNoEarlierRequest(Scenario function) throws Exception {
        Replicas.first().read(function);
        Replicas.assertDeterministic(function);
    }

    @Test
    void theCurrentTimestampIsTheLogTime() throws Exception {
        Replicas.assertLogTime(
                Replicas.first().command(() -> select("CAST(EXTRACT(EPOCH FROM CURRENT_TIMESTAMP) * 1000 AS BIGINT)")));
    }

    private static String select(String expression) throws SQLException {
        try (Connection connection = DriverManager.getConnection("jdbc:h2:mem:");
                ResultSet row = connection.createStatement().executeQuery("SELECT " + expression)) {
            row.next();
            return row.getString(1);
        }
    }
}
