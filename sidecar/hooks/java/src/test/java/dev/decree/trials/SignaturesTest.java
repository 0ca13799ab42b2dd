package dev.decree.trials;

import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Signing.keys;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.Signing;
import java.security.KeyPair;
import java.security.SecureRandom;
import java.security.Signature;
import java.security.SignatureException;
import java.security.spec.MGF1ParameterSpec;
import java.security.spec.PSSParameterSpec;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** A change that fails a vector here breaks the replay of existing logs. */
class SignaturesTest {
    static Stream<Scenario> signers() {
        return Stream.of(
                SignaturesTest::ecdsa,
                SignaturesTest::dsa,
                () -> nonce("SHA512withECDSAinP1363Format", keys("EC", 521)),
                () -> nonce("NONEwithECDSA", keys("EC", 256)),
                () -> Signing.nonce(Signature.getInstance("SHA256withECDSA"), keys("EC", 256), seededByTheCommand()),
                () -> Signing.nonce(Signature.getInstance("SHA1withDSA"), keys("DSA", 1024), seededByTheCommand()));
    }

    @ParameterizedTest
    @MethodSource("signers")
    void aNonceDependsOnTheKeyAndTheMessage(Scenario signer) throws Exception {
        Signing.assertDerived(signer);
    }

    @Test
    void anotherHashOfTheSameMessageHasAnotherNonce() throws Exception {
        assertNotEquals(
                first().command(SignaturesTest::dsa), first().command(() -> nonce("SHA512withDSA", keys("DSA", 2048))));
    }

    @Test
    void signingAgainGivesAnotherSignature() throws Exception {
        assertEquals("false", first().command(() -> ecdsa().equals(ecdsa())));
    }

    @Test
    void aSignerWhoseMessageIsHiddenGetsRealRandomness() throws Exception {
        Signing.assertRealAndReported("NONEwithDSA", () -> nonce("NONEwithDSA", keys("DSA", 1024)));
    }

    @Test
    void theSaltOfRsaComesFromTheCommand() throws Exception {
        assertDeterministic(() -> {
            Signature signer = Signature.getInstance("RSASSA-PSS");
            signer.setParameter(new PSSParameterSpec("SHA-256", "MGF1", MGF1ParameterSpec.SHA256, 32, 1));
            return Signing.nonce(signer, keys("RSA", 1024), null);
        });
    }

    @Test
    void drawsAfterAFailedSignatureComeFromTheCommand() throws Exception {
        assertDeterministic(() -> {
            assertThrows(SignatureException.class, Signature.getInstance("SHA256withECDSA")::sign);
            return UUID.randomUUID();
        });
    }

    @Test
    void generator5MatchesItsVector() throws Exception {
        assertEquals(
                "1e1b977d0d2bb6dd56fa0644 a3268c6f99696ceb31bb7fa5",
                first().commandOfGenerator(5, () -> ecdsa() + " " + dsa()));
    }

    @Test
    void generator4KeepsItsNoncesAndWarns() throws Exception {
        assertEquals(
                "e5a1015125cbf77c9fcf5293 1db8870394f1c9e332a79841",
                first().commandOfGenerator(4, () -> ecdsa() + " " + dsa()));
        assertTrue(first().output().contains("signed with SHA256withECDSA under a generator that can repeat nonces"));
    }

    private static String ecdsa() throws Exception {
        return nonce("SHA256withECDSA", keys("EC", 256));
    }

    private static String dsa() throws Exception {
        return nonce("SHA256withDSA", keys("DSA", 2048));
    }

    private static String nonce(String algorithm, KeyPair keys) throws Exception {
        return Signing.nonce(Signature.getInstance(algorithm), keys, null);
    }

    private static SecureRandom seededByTheCommand() throws Exception {
        SecureRandom random = SecureRandom.getInstance("SHA1PRNG");
        random.setSeed(new SecureRandom().generateSeed(20));
        return random;
    }
}
