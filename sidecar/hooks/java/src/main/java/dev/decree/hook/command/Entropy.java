package dev.decree.hook.command;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;

/**
 * Independent streams of random bytes from one seed.
 *
 * <p>A process fills a lazy cache in whichever command comes first. Each calling method therefore has its own stream,
 * so that such draws do not shift the command's other values.
 */
public final class Entropy {
    static final int SEED_LENGTH = 32;

    private final byte[] seed;
    private final boolean followsStartupSeed;
    private final Map<String, Shake256> streams = new HashMap<>();

    Entropy(byte[] seed) {
        this(seed, false);
    }

    /** With {@code followsStartupSeed}, the seed is the log's, followed by this one. Only a draw waits for that. */
    Entropy(byte[] seed, boolean followsStartupSeed) {
        this.seed = seed;
        this.followsStartupSeed = followsStartupSeed;
    }

    /** Fills the array with the next bytes of {@code SHAKE256(seed || "caller/" || caller)}. */
    public void draw(String caller, byte[] output) {
        read("caller/".concat(caller), output);
    }

    /** Returns 16 hexadecimal digits that depend only on the seed. It advances no stream. */
    public String identity() {
        byte[] bytes = new byte[Long.BYTES];
        new Shake256(wholeSeed(), "identity".getBytes(StandardCharsets.UTF_8)).squeeze(bytes);
        return HexFormat.of().formatHex(bytes);
    }

    /** Returns independent entropy, whose seed is the next 32 bytes of {@code SHAKE256(seed || "fork/" || name)}. */
    Entropy fork(String name) {
        byte[] childSeed = new byte[SEED_LENGTH];
        read("fork/".concat(name), childSeed);
        return new Entropy(childSeed);
    }

    private synchronized void read(String name, byte[] output) {
        Shake256 stream = streams.get(name);
        if (stream == null) {
            stream = new Shake256(wholeSeed(), name.getBytes(StandardCharsets.UTF_8));
            streams.put(name, stream);
        }
        stream.squeeze(output);
    }

    private byte[] wholeSeed() {
        if (!followsStartupSeed) {
            return seed;
        }
        byte[] prefix = StartupSeed.get();
        byte[] whole = Arrays.copyOf(prefix, prefix.length + seed.length);
        System.arraycopy(seed, 0, whole, prefix.length, seed.length);
        return whole;
    }
}
