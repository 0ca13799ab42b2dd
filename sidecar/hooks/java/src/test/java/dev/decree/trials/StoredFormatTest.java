package dev.decree.trials;

import static dev.decree.trials.support.Programs.await;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * Pins the values of the command at position 1. A replay must give the same ones years later, so <b>no expected value
 * here may change</b>. Nor may the names of this class and its methods, from which the values derive.
 *
 * <p>The random values were computed from the formulas in {@code Entropy}, with Python's SHAKE256.
 */
class StoredFormatTest {
    private static final String IDS = "a2ad1c83-77f3-40ef-8f43-f3175850d66e 79d25e8b-c41a-4b1c-9a99-3ecaaf5c836f";

    private enum Size {
        SMALL,
        LARGE
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3, 4, 5, 6})
    void secureBytesAreTheCallersStreamInEveryGenerator(int generator) throws Exception {
        Scenario ids = StoredFormatTest::twoIds;
        String header = "%s %d 1 0 %064x".formatted(Replica.TOKEN, generator, 1);
        assertEquals(IDS, first().body(first().send(ids.path(), header)));
    }

    @Test
    void aDrawThroughAnIntermediaryUsesTheSameStreamAsADirectOne() throws Exception {
        Scenario direct = () -> idFrom(null);
        Scenario indirect = () -> idFrom(UUID::randomUUID);
        assertEquals(first().command(direct), first().command(indirect));
    }

    private static UUID idFrom(Supplier<UUID> source) {
        return source == null ? UUID.randomUUID() : source.get();
    }

    @Test
    void aRandomTakesTheHighBitsOfEachEightBytes() throws Exception {
        assertEquals("-1248345920 0.8893540801902596", first().command(StoredFormatTest::numbers));
    }

    @Test
    void aThreadHasAFork() throws Exception {
        assertEquals(
                "50a3c1da-d8b7-49c3-b6c5-324cc45ad0fb 0fffa7dc-16bc-4559-83d2-abae024c7dd5",
                first().command(StoredFormatTest::inThread));
    }

    @Test
    void theSecondTaskOfAMethodHasItsSecondFork() throws Exception {
        assertEquals(
                "82575432-786f-46b8-bb60-1b230e015059 20be2b3c-ce91-42f6-8e98-7b0d5d1e7d88",
                first().command(StoredFormatTest::inSecondTask));
    }

    @Test
    void aStageHasAFork() throws Exception {
        assertEquals(
                "ec3d4228-11f7-47c0-89f5-cc642da3b122 dfdb3c65-f01b-4998-afff-c743faaa654f",
                first().command(StoredFormatTest::inStage));
    }

    @Test
    void initializationHasFixedSeeds() throws Exception {
        assertEquals("-50742709", first().read(() -> Model.WEIGHT));
        assertEquals("0.060188971425340854", first().read(ScenarioServer::drawnAtStartup));
    }

    @Test
    void collectionsHaveAFixedOrder() throws Exception {
        assertEquals("[b, a]", first().read(() -> Set.of("b", "a")));
        assertEquals("[e, d, c, b, a]", first().read(() -> Set.of("a", "b", "c", "d", "e")));
        assertEquals("{b=2, a=1, c=3}", first().read(() -> Map.of("a", 1, "b", 2, "c", 3)));
        assertEquals(String.valueOf("SMALL".hashCode()), first().read(() -> Size.SMALL.hashCode()));
    }

    private static String twoIds() {
        return UUID.randomUUID() + " " + UUID.randomUUID();
    }

    private static String numbers() {
        return new Random().nextInt() + " " + Math.random();
    }

    private static String inThread() throws Exception {
        CompletableFuture<String> result = new CompletableFuture<>();
        new Thread(() -> result.complete(twoIds())).start();
        return await(result);
    }

    private static String inSecondTask() throws Exception {
        ExecutorService pool = Executors.newCachedThreadPool();
        pool.execute(StoredFormatTest::twoIds);
        Future<String> result = pool.submit(StoredFormatTest::twoIds);
        pool.shutdown();
        return await(result);
    }

    private static String inStage() throws Exception {
        return await(CompletableFuture.supplyAsync(StoredFormatTest::twoIds));
    }

    private static final class Model {
        static final int WEIGHT = new Random().nextInt();
    }
}
