package dev.decree.trials.support;

import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Replicas.second;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.SecureRandom;
import java.security.Signature;
import java.util.HexFormat;

/** What the tests of signers share. A test changes a replica's key or message, as an edit before a replay would. */
public final class Signing {
    private static final String KEY = "signing.key";
    private static final String MESSAGE = "signing.message";

    private Signing() {}

    /** Asserts that a scenario's result, which represents a nonce, depends on the command, message and key alone. */
    public static void assertDerived(Scenario nonce) throws Exception {
        String original = assertDeterministic(nonce);
        second().read(() -> System.setProperty(MESSAGE, "b"));
        String ofOtherMessage = second().command(nonce);
        second().read(() -> System.clearProperty(MESSAGE) + System.setProperty(KEY, "2"));
        String ofOtherKey = second().command(nonce);
        second().read(() -> System.clearProperty(KEY));
        assertNotEquals(original, ofOtherMessage, "another message");
        assertNotEquals(original, ofOtherKey, "another key");
        assertNotEquals(first().read(nonce), first().read(nonce), "reads");
    }

    /** Asserts that the result differs in each delivery, and that the hook says so. */
    public static void assertRealAndReported(String signer, Scenario nonce) throws Exception {
        assertNotEquals(first().command(nonce), first().command(nonce));
        assertTrue(first().output().contains("does not cover signatures in " + signer), first().output());
    }

    /** Returns 20 bytes, which can also stand for a digest. */
    public static byte[] message() {
        return System.getProperty(MESSAGE, "a").repeat(20).getBytes(StandardCharsets.UTF_8);
    }

    /** Returns a generator for a key that does not depend on the command, like a configured one. */
    public static SecureRandom keySource() throws GeneralSecurityException {
        SecureRandom source = SecureRandom.getInstance("SHA1PRNG");
        source.setSeed(Long.getLong(KEY, 1));
        return source;
    }

    public static KeyPair keys(String algorithm, int bits) throws GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(bits, keySource());
        return generator.generateKeyPair();
    }

    /** Signs and verifies. Returns bytes of the signature's first number, which for DSA depends only on the nonce. */
    public static String nonce(Signature signer, KeyPair keys, SecureRandom random) throws GeneralSecurityException {
        signer.initSign(keys.getPrivate(), random);
        signer.update(message());
        byte[] signature = signer.sign();
        signer.initVerify(keys.getPublic());
        signer.update(message());
        assertTrue(signer.verify(signature));
        return HexFormat.of().formatHex(signature, 6, 18);
    }
}
