package dev.decree.trials.full;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.github.benmanes.caffeine.cache.Cache;
import com.github.benmanes.caffeine.cache.Caffeine;
import com.github.benmanes.caffeine.cache.Expiry;
import com.google.common.cache.CacheBuilder;
import com.google.common.util.concurrent.RateLimiter;
import com.google.common.util.concurrent.Uninterruptibles;
import dev.decree.trials.support.Scenario;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import kotlin.time.TimeMark;
import kotlin.time.TimeSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** The libraries that measure time with {@code System.nanoTime}. */
class ExpiryTest {
    private static final Duration LIFETIME = Duration.ofHours(1);

    private static volatile Map<String, String> entries;
    private static volatile Cache<String, String> caffeine;
    private static volatile Runnable cleanUp;
    private static volatile RateLimiter limiter;

    static Stream<Scenario> caches() {
        return Stream.of(
                () -> use(Caffeine.newBuilder().expireAfterWrite(LIFETIME).build()),
                () -> use(Caffeine.newBuilder().expireAfterAccess(LIFETIME).build()),
                () -> use(Caffeine.newBuilder()
                        .expireAfter(Expiry.<String, String>creating((key, value) -> LIFETIME))
                        .build()),
                () -> {
                    entries = CacheBuilder.newBuilder()
                            .expireAfterWrite(LIFETIME)
                            .<String, String>build()
                            .asMap();
                    // Guava has no background work.
                    cleanUp = () -> {};
                    return "";
                });
    }

    @ParameterizedTest
    @MethodSource("caches")
    void aReplayedEntryExpiresByLogTimeDespiteACleanup(Scenario create) throws Exception {
        first().read(create);
        first().command(1, LOG_TIME, () -> entries.put("a", "1") + entries.put("b", "2"));
        first().read(ExpiryTest::cleanUp);
        assertEquals("1", first().command(2, LOG_TIME + LIFETIME.toMillis() - 1, () -> entries.get("a")));
        assertEquals("null", first().command(3, LOG_TIME + LIFETIME.toMillis() + 1, () -> entries.get("b")));
    }

    @ParameterizedTest
    @MethodSource("caches")
    void aReadFindsOnlyTheEntriesThatAreValidNow(Scenario create) throws Exception {
        first().read(create);
        first().command(1, LOG_TIME, () -> entries.put("old", "1"));
        assertEquals("null", first().read(() -> entries.get("old")));
        first().command(2, System.currentTimeMillis(), () -> entries.put("new", "2"));
        assertEquals("2", first().read(() -> entries.get("new")));
    }

    @Test
    void aCleanupRemovesWhatTheLogHasPassed() throws Exception {
        first().read(() -> use(Caffeine.newBuilder().expireAfterWrite(LIFETIME).build()));
        first().command(1, LOG_TIME, () -> entries.put("a", "1"));
        first().command(2, LOG_TIME + 2 * LIFETIME.toMillis(), () -> "");
        first().read(ExpiryTest::cleanUp);
        assertEquals("0", first().read(() -> caffeine.estimatedSize()));
    }

    @Test
    void aRateLimiterFromStartUpAdmitsAReplayedCommand() throws Exception {
        first().read(() -> {
            limiter = RateLimiter.create(1_000);
            return "";
        });
        assertEquals("true", first().command(() -> limiter.tryAcquire(Duration.ofMinutes(1))));
    }

    @Test
    void kotlinMeasuresLogTime() throws Exception {
        assertEquals("300ms", first().command(() -> {
            TimeSource source = TimeSource.Monotonic.INSTANCE;
            TimeMark start = source.markNow();
            Uninterruptibles.awaitUninterruptibly(new CountDownLatch(1), 300, TimeUnit.MILLISECONDS);
            // Java cannot name this method, whose result is an inline class.
            Object elapsed = TimeMark.class.getMethod("elapsedNow-UwyO8pc").invoke(start);
            return kotlin.time.Duration.class
                    .getMethod("toString-impl", long.class)
                    .invoke(null, elapsed);
        }));
    }

    private static String use(Cache<String, String> cache) {
        caffeine = cache;
        entries = cache.asMap();
        cleanUp = cache::cleanUp;
        return "";
    }

    private static Object cleanUp() throws Exception {
        return await(CompletableFuture.runAsync(cleanUp));
    }
}
