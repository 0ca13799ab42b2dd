package dev.decree.trials.full;

import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.assertLogTime;
import static dev.decree.trials.support.Replicas.assertRealTime;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import java.util.StringJoiner;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.sqlite.Function;

class SqliteTest {
    private static final String VALUES = "SELECT unixepoch() * 1000, random(), hex(randomblob(4))";
    private static final String WARNING = "does not cover SQL's time and random functions in sqlite-jdbc ";

    private static volatile Connection connection;
    private static volatile PreparedStatement prepared;

    @BeforeEach
    void openAConnectionOutsideAnyCommand() throws Exception {
        first().read(SqliteTest::open);
    }

    @Test
    void theTimeFunctionsShowTheLogTime() throws Exception {
        assertEquals(
                "2001-09-09 01:46:40 2001-09-09 01:46:40 2001-09-09 01:46:40 2001-09-10 01:46:40.000"
                        + " 2001 40.000 1000000000 +0000-00-00 00:00:40.000 2452161.57",
                first().command(() -> select("""
                        SELECT CURRENT_TIMESTAMP, CURRENT_DATE, CURRENT_TIME, date(), time('NOW'),
                            datetime('subsec', '+1 day'), strftime('%Y'), strftime('%f', 'now'), unixepoch('now'),
                            timediff('now', '2001-09-09 01:46'), round(julianday('now'), 2)""")));
    }

    @Test
    void otherArgumentsGiveTheNativeResults() throws Exception {
        Scenario query = () -> select("""
                SELECT date(NULL), date('nonsense'), date(2451545), datetime(2451545.25), strftime(),
                    datetime(5000000000, 'unixepoch', 'start of month'), typeof(unixepoch('2000-01-01')),
                    typeof(julianday('2000-01-01')), unixepoch('2200-01-01'), timediff(NULL, '2000-01-01'),
                    length(randomblob(-1)), length(randomblob('3')), length(randomblob(2.9)),
                    length(randomblob('2.9')), length(randomblob(NULL)), typeof(random())""");
        assertEquals(first().read(query), first().command(query));
    }

    @Test
    void theRandomFunctionsComeFromTheCommandOnANewConnectionToo() throws Exception {
        assertLogTime(assertDeterministic(() -> open() + select(VALUES)));
    }

    /** These values are a stored format. They were computed with Python's SHAKE256. */
    @Test
    void generator5MatchesItsVector() throws Exception {
        assertEquals(
                "1000000000000 -6320764837365274215 2869BD4D", first().commandOfGenerator(5, () -> select(VALUES)));
    }

    @Test
    void aReadAndAnEarlierGeneratorGetRealValuesOnTheSameConnection() throws Exception {
        Scenario query = () -> select(VALUES);
        assertLogTime(first().command(query));
        assertRealTime(first().read(query));
        assertRealTime(first().commandOfGenerator(4, query));
        assertNotEquals(first().commandOfGenerator(4, query), first().commandOfGenerator(4, query));
        assertTrue(first().output().contains(WARNING + "below generator 5"));
    }

    @Test
    void defaultsIndexesAndAStatementFromStartUpUseTheOverrides() throws Exception {
        first().read(() -> {
            try (Statement statement = connection.createStatement()) {
                statement.executeUpdate("""
                        PRAGMA trusted_schema = OFF;
                        CREATE TABLE orders (placed DEFAULT CURRENT_TIMESTAMP, due DEFAULT (date('now', '+1 day')),
                            day AS (date(placed)));
                        CREATE INDEX by_year ON orders (strftime('%Y', placed))""");
            }
            prepared = connection.prepareStatement("INSERT INTO orders DEFAULT VALUES");
            return "";
        });
        assertEquals("2001-09-09 01:46:40 2001-09-10 2001-09-09", first().command(() -> {
            prepared.executeUpdate();
            return select("SELECT * FROM orders WHERE strftime('%Y', placed) = '2001'");
        }));
    }

    @Test
    void anOpenResultSetLeavesNewStatementsCoveredAndIsReported() throws Exception {
        first().read(() -> connection
                .createStatement()
                .executeQuery("SELECT 1 UNION SELECT 2")
                .next());
        assertLogTime(first().command(() -> select(VALUES)));
        assertTrue(first().output().contains(WARNING + "for the earlier prepared statements"));
    }

    @Test
    void theApplicationsOwnFunctionStays() throws Exception {
        first().read(() -> {
            Function.create(connection, "RANDOM", new Four());
            return "";
        });
        assertEquals("4", first().command(() -> select("SELECT random()")));
    }

    @Test
    void replicasExtractTheNativeLibraryUnderDifferentNames() throws Exception {
        assertNotEquals(filesOfFirstCommand(), filesOfFirstCommand());
    }

    private static List<Path> filesOfFirstCommand() throws Exception {
        Path directory = Jvm.newDirectory();
        try (Replica replica = Replica.of(ScenarioServer.class, "-Dorg.sqlite.tmpdir=" + directory)) {
            replica.commandOfGenerator(4, SqliteTest::open);
            try (Stream<Path> files = Files.list(directory)) {
                return files.map(Path::getFileName).sorted().toList();
            }
        }
    }

    private static String open() throws SQLException {
        if (connection != null) {
            connection.close();
        }
        connection = DriverManager.getConnection("jdbc:sqlite::memory:");
        return "";
    }

    private static String select(String query) throws SQLException {
        try (Statement statement = connection.createStatement();
                ResultSet row = statement.executeQuery(query)) {
            row.next();
            StringJoiner values = new StringJoiner(" ");
            for (int column = 1; column <= row.getMetaData().getColumnCount(); column++) {
                values.add(row.getString(column));
            }
            return values.toString();
        }
    }

    private static final class Four extends Function {
        @Override
        protected void xFunc() throws SQLException {
            result(4);
        }
    }
}
