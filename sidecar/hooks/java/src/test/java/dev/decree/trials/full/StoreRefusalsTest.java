package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.zaxxer.hikari.HikariDataSource;
import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.RefusalContract;
import dev.decree.trials.support.Scenario;
import io.lettuce.core.RedisClient;
import io.lettuce.core.api.StatefulRedisConnection;
import java.io.IOException;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import redis.clients.jedis.ConnectionPool;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;

/** A command's write to a store never arrives, and the client still serves reads afterwards. */
class StoreRefusalsTest extends RefusalContract {
    private static volatile HikariDataSource database;
    private static volatile ConnectionPool jedisPool;
    private static volatile StatefulRedisConnection<String, String> lettuce;

    @Test
    void aJdbcPoolStaysUsable(@TempDir Path directory) throws Exception {
        int port = freePort();
        Process postgres = StoreServers.startPostgres(directory, port);
        try {
            Scenario insert = () -> execute("insert into orders values (1)");
            read(
                    () -> {
                        database = new HikariDataSource();
                        database.setJdbcUrl("jdbc:postgresql://localhost:" + port() + "/postgres");
                        database.setUsername("shop");
                        database.setInitializationFailTimeout(Jvm.PATIENCE.toMillis());
                        database.setMaximumPoolSize(1);
                        return execute("create table orders (id int)");
                    },
                    port);
            for (int attempt = 0; attempt < 3; attempt++) {
                assertRefused(insert, port);
            }
            command(insert, "-localhost:" + port, port);
            assertEquals("1", read(() -> execute("select count(*) from orders"), port));
        } finally {
            read(
                    () -> {
                        database.close();
                        return "";
                    },
                    port);
            postgres.destroy();
            postgres.waitFor();
        }
    }

    @Test
    void aPoolOfJedisStaysUsable() throws Exception {
        assertOnlyAllowedIncrementsCount(
                () -> {
                    jedisPool = new ConnectionPool(
                            new HostAndPort("localhost", port()),
                            DefaultJedisClientConfig.builder().build());
                    return "";
                },
                () -> {
                    try (Jedis jedis = new Jedis(jedisPool.getResource())) {
                        return jedis.incr("orders");
                    }
                });
    }

    @Test
    void aConnectionOfLettuceStaysUsable() throws Exception {
        assertOnlyAllowedIncrementsCount(
                () -> {
                    lettuce = RedisClient.create("redis://localhost:" + port()).connect();
                    return "";
                },
                () -> lettuce.sync().incr("orders"));
    }

    private void assertOnlyAllowedIncrementsCount(Scenario connect, Scenario increment) throws Exception {
        int port = freePort();
        Process redis = StoreServers.startRedis(port);
        try {
            read(connect, port);
            assertEquals("1", read(increment, port));
            assertRefused(increment, port);
            assertRefused(increment, port);
            assertEquals("2", read(increment, port));
            assertEquals("3", command(increment, "-localhost:*", port));
        } finally {
            redis.destroyForcibly();
        }
    }

    private static int freePort() throws IOException {
        try (ServerSocket socket = FakeServer.listen()) {
            return socket.getLocalPort();
        }
    }

    private static Object execute(String sql) throws SQLException {
        try (Connection connection = database.getConnection();
                Statement statement = connection.createStatement()) {
            if (!statement.execute(sql)) {
                return "";
            }
            ResultSet rows = statement.getResultSet();
            rows.next();
            return rows.getString(1);
        }
    }
}
