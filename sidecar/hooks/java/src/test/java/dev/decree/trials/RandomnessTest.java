package dev.decree.trials;

import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Replicas.second;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.math.BigInteger;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HexFormat;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.SplittableRandom;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.random.RandomGenerator;
import java.util.random.RandomGeneratorFactory;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class RandomnessTest {
    private static final SecureRandom SECURE = new SecureRandom();
    private static final RandomGenerator DEFAULT = RandomGenerator.getDefault();

    private static UUID session;

    static Stream<Scenario> draws() {
        return Stream.of(
                () -> UUID.randomUUID(),
                () -> Math.random(),
                () -> new Random().nextLong(),
                () -> ScenarioServer.RANDOM.nextInt(1 << 30),
                () -> ScenarioServer.RANDOM.nextGaussian(),
                () -> ScenarioServer.RANDOM.ints(3).boxed().toList(),
                () -> ThreadLocalRandom.current().nextLong(),
                () -> ThreadLocalRandom.current().nextGaussian(),
                () -> ScenarioServer.SPLITTABLE.nextInt(),
                () -> ScenarioServer.SPLITTABLE.split().nextLong(),
                () -> DEFAULT.nextLong(),
                () -> RandomGeneratorFactory.all()
                        .map(factory -> factory.name() + factory.create().nextLong())
                        .sorted()
                        .toList(),
                () -> SECURE.nextLong(),
                () -> SECURE.nextGaussian(),
                () -> HexFormat.of().formatHex(SECURE.generateSeed(8)),
                () -> SecureRandom.getInstance("SHA1PRNG").nextLong(),
                () -> SecureRandom.getInstance("DRBG").nextLong(),
                () -> new BigInteger(128, SECURE),
                () -> {
                    List<Integer> deck =
                            new ArrayList<>(IntStream.range(0, 52).boxed().toList());
                    Collections.shuffle(deck);
                    return deck;
                });
    }

    @ParameterizedTest
    @MethodSource("draws")
    void anUnseededGeneratorIsDeterministicOnlyInACommand(Scenario draw) throws Exception {
        assertNotEquals(first().read(draw), first().read(draw));
        assertDeterministic(draw);
    }

    static Stream<Scenario> seededDraws() {
        return Stream.of(
                () -> new Random(42).doubles(3).boxed().toList(),
                () -> {
                    Random random = new Random();
                    random.setSeed(42);
                    return List.of(random.nextGaussian(), random.nextGaussian(), random.nextInt());
                },
                () -> new SplittableRandom(42).split().nextLong(),
                () -> RandomGeneratorFactory.of("L64X128MixRandom").create(42).nextLong(),
                () -> {
                    SecureRandom random = SecureRandom.getInstance("SHA1PRNG");
                    random.setSeed(new byte[] {4, 2});
                    return List.of(random.nextLong(), random.nextGaussian(), random.nextGaussian());
                });
    }

    @ParameterizedTest
    @MethodSource("seededDraws")
    void aSeededGeneratorKeepsItsOutput(Scenario draw) throws Exception {
        assertEquals(draw.run().toString(), first().command(draw));
    }

    @Test
    void anUnseededRandomIsStillUnseededWhenItIsRestored() throws Exception {
        assertDeterministic(() -> {
            ByteArrayOutputStream snapshot = new ByteArrayOutputStream();
            try (ObjectOutputStream output = new ObjectOutputStream(snapshot)) {
                output.writeObject(new Random());
            }
            try (ObjectInputStream input = new ObjectInputStream(new ByteArrayInputStream(snapshot.toByteArray()))) {
                return ((Random) input.readObject()).nextLong();
            }
        });
    }

    @Test
    void fillingALazyFieldShiftsNoValue() throws Exception {
        assertDeterministic(() -> {
            session();
            return UUID.randomUUID();
        });
    }

    private static UUID session() {
        if (session == null) {
            session = UUID.randomUUID();
        }
        return session;
    }

    @Test
    void aStaticInitializerShiftsNoValueEvenOfTheSameMethod() throws Exception {
        assertDeterministic(() -> Lazy.ID.length() + newId());
    }

    @Test
    void aStaticInitializerDrawsAFixedSequenceWhicheverRequestRunsIt() throws Exception {
        Scenario weight = () -> Model.WEIGHT;
        assertEquals(first().command(weight), second().read(weight));
    }

    @Test
    void startupDrawsAFixedSequenceExceptForSecrets() throws Exception {
        assertEquals(first().read(ScenarioServer::drawnAtStartup), second().read(ScenarioServer::drawnAtStartup));
        assertNotEquals(first().read(ScenarioServer::idFromStartup), second().read(ScenarioServer::idFromStartup));
    }

    @Test
    void temporaryFilesKeepRandomNamesBeforeGenerator8() throws Exception {
        Scenario name = () -> {
            Path file = Files.createTempFile("decree", null);
            Files.delete(file);
            return file;
        };
        assertNotEquals(first().commandOfGenerator(7, name), first().commandOfGenerator(7, name));
    }

    @Test
    void temporaryFilesHaveEqualNamesEvenIfThoseAreTaken() throws Exception {
        Scenario create = () -> Files.createTempFile("decree", null) + "\n" + File.createTempFile("decree", null);
        List<Path> files = Stream.of(first().command(create), second().command(create), first().read(create))
                .flatMap(String::lines)
                .map(Path::of)
                .toList();
        for (Path file : files) {
            Files.delete(file);
        }
        List<Path> names = files.stream().map(Path::getFileName).toList();
        assertEquals(names.subList(0, 2), names.subList(2, 4));
        assertEquals(4, Set.copyOf(names).size());
    }

    private static String newId() {
        return UUID.randomUUID().toString();
    }

    private static final class Lazy {
        static final String ID = newId();
    }

    private static final class Model {
        static final double WEIGHT = new Random().nextDouble();
    }
}
