package dev.decree.trials.full;

import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.first;
import static dev.decree.trials.support.Signing.keySource;
import static dev.decree.trials.support.Signing.keys;
import static dev.decree.trials.support.Signing.message;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.Signing;
import java.math.BigInteger;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.Provider;
import java.security.SecureRandom;
import java.security.Signature;
import java.security.spec.AlgorithmParameterSpec;
import java.security.spec.ECGenParameterSpec;
import java.util.stream.Stream;
import org.bouncycastle.asn1.cryptopro.CryptoProObjectIdentifiers;
import org.bouncycastle.asn1.ua.DSTU4145NamedCurves;
import org.bouncycastle.crypto.DSA;
import org.bouncycastle.crypto.digests.SHA256Digest;
import org.bouncycastle.crypto.ec.CustomNamedCurves;
import org.bouncycastle.crypto.params.ECDomainParameters;
import org.bouncycastle.crypto.params.ECPrivateKeyParameters;
import org.bouncycastle.crypto.params.ParametersWithRandom;
import org.bouncycastle.crypto.prng.SP800SecureRandomBuilder;
import org.bouncycastle.crypto.signers.ECDSASigner;
import org.bouncycastle.crypto.signers.ECGOST3410Signer;
import org.bouncycastle.crypto.signers.ECNRSigner;
import org.bouncycastle.crypto.signers.HMacDSAKCalculator;
import org.bouncycastle.crypto.signers.SM2Signer;
import org.bouncycastle.crypto.signers.StandardDSAEncoding;
import org.bouncycastle.jce.provider.BouncyCastleProvider;
import org.bouncycastle.jce.spec.GOST3410ParameterSpec;
import org.bouncycastle.pqc.jcajce.provider.BouncyCastlePQCProvider;
import org.bouncycastle.pqc.jcajce.spec.FalconParameterSpec;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class BouncyCastleTest {
    private static final Provider PROVIDER = new BouncyCastleProvider();
    private static final ECDomainParameters CURVE = new ECDomainParameters(CustomNamedCurves.getByName("secp256k1"));

    static Stream<Scenario> signers() {
        return Stream.of(
                () -> nonce("SHA256withECDSA", keys("EC", 256)),
                () -> nonce("SHA256withDSA", keys("DSA", 2048)),
                () -> firstNumber(new ECDSASigner()),
                () -> firstNumber(new ECGOST3410Signer()),
                () -> firstNumber(new ECNRSigner()).subtract(new BigInteger(1, message())),
                BouncyCastleTest::sm2);
    }

    @ParameterizedTest
    @MethodSource("signers")
    void aNonceDependsOnTheKeyAndTheMessage(Scenario signer) throws Exception {
        Signing.assertDerived(signer);
    }

    /** A signer whose key the hook did not recognize would get real randomness. */
    @Test
    void gostAndDstuSignaturesAreEqualInAllReplicas() throws Exception {
        assertDeterministic(() -> withNewKey(
                "GOST3410", new GOST3410ParameterSpec(CryptoProObjectIdentifiers.gostR3410_94_CryptoPro_A.getId())));
        assertDeterministic(
                () -> withNewKey("DSTU4145", new ECGenParameterSpec(DSTU4145NamedCurves.getOIDs()[0].getId())));
    }

    private static String withNewKey(String algorithm, AlgorithmParameterSpec parameters) throws Exception {
        KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm, PROVIDER);
        generator.initialize(parameters, keySource());
        return nonce(algorithm, generator.generateKeyPair());
    }

    @Test
    void aSignerThatFollowsRfc6979KeepsItsNonce() throws Exception {
        Scenario signer = () -> firstNumber(new ECDSASigner(new HMacDSAKCalculator(new SHA256Digest())));
        assertEquals(signer.run().toString(), first().command(signer));
    }

    @Test
    void falconGetsRealRandomness() throws Exception {
        Signing.assertRealAndReported("org.bouncycastle.pqc.crypto.falcon.FalconSigner", () -> {
            Provider provider = new BouncyCastlePQCProvider();
            KeyPairGenerator generator = KeyPairGenerator.getInstance("Falcon", provider);
            generator.initialize(FalconParameterSpec.falcon_512, keySource());
            return Signing.nonce(Signature.getInstance("Falcon", provider), generator.generateKeyPair(), null);
        });
    }

    /** These values are a stored format. */
    @Test
    void eachGeneratorMatchesItsVector() throws Exception {
        Scenario signer = () -> nonce("SHA256withDSA", keys("DSA", 2048));
        assertEquals("476a8713bf7e0faf9755373f", first().commandOfGenerator(4, signer));
        assertEquals("8e09c228d3f217b1523c4817", first().commandOfGenerator(5, signer));
    }

    private static String nonce(String algorithm, KeyPair keys) throws Exception {
        return Signing.nonce(Signature.getInstance(algorithm, PROVIDER), keys, null);
    }

    /** Signs with Bouncy Castle's own generator, which takes its seed from the command. */
    private static BigInteger firstNumber(DSA signer) throws Exception {
        SecureRandom random = new SP800SecureRandomBuilder().buildHash(new SHA256Digest(), null, false);
        signer.init(true, new ParametersWithRandom(privateKey(), random));
        return signer.generateSignature(message())[0];
    }

    /** Returns the nonce itself, which is {@code s + (r + s) * key}. */
    private static BigInteger sm2() throws Exception {
        SM2Signer signer = new SM2Signer();
        signer.init(true, privateKey());
        signer.update(message(), 0, message().length);
        BigInteger[] numbers = StandardDSAEncoding.INSTANCE.decode(CURVE.getN(), signer.generateSignature());
        BigInteger sum = numbers[0].add(numbers[1]);
        return sum.multiply(privateKey().getD()).add(numbers[1]).mod(CURVE.getN());
    }

    private static ECPrivateKeyParameters privateKey() throws Exception {
        return new ECPrivateKeyParameters(new BigInteger(250, keySource()), CURVE);
    }
}
