package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.optionalRule;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Nonces;
import java.math.BigInteger;
import java.security.MessageDigest;
import java.security.Signature;
import java.security.interfaces.ECPrivateKey;
import java.util.List;
import java.util.Locale;

/** Tells {@link Nonces} about the signatures of every provider, and about the keys and messages of the JDK's own. */
public final class Signatures {
    private static final String DSA = "sun/security/provider/DSA";
    private static final String SIGN_DIGEST = "signDigestImpl(ECDSAOperations, int, byte[], ECPrivateKey, SecureRandom)"
            + " | signDigestImpl(ECDSAOperations, int, byte[], ECPrivateKeyImpl, SecureRandom)";

    /**
     * Parts of algorithms' names, and the prefix of RSA's object identifiers. RSA's salt is public. The others already
     * hash their random input with the key and the message.
     */
    private static final List<String> WITHOUT_SECRET_NONCE = List.of("RSA", "1.2.840.113549.1.1.", "ML-DSA", "SLH-DSA");

    private Signatures() {}

    /** In a JDK that lacks an optional method, that signer gets real randomness. */
    public static List<Rule> rules() {
        Advice deriveEcdsa = before(call(Signatures.class, "deriveEcdsa", argument(3), argument(2)));
        Advice replaceGenerator = replaceArgument(4, call(Nonces.class, "generator", argument(4)));
        Advice deriveDsa = before(call(Signatures.class, "deriveDsa", argument(0), field("presetX"), field("md")));
        return List.of(
                rule("java/security/Signature", "sign(..)", Nonces.signing(call(Signatures.class, "enter", THIS))),
                optionalRule("sun/security/ec/ECDSASignature", SIGN_DIGEST, deriveEcdsa, replaceGenerator),
                optionalRule(DSA, "generateK(BigInteger)", deriveDsa),
                optionalRule(DSA, "getSigningRandom()", replaceResult(call(Nonces.class, "generator"))));
    }

    public static void enter(Signature signature) {
        String algorithm = String.valueOf(signature.getAlgorithm());
        String upperCase = algorithm.toUpperCase(Locale.ROOT);
        Nonces.enter(WITHOUT_SECRET_NONCE.stream().anyMatch(upperCase::contains) ? null : algorithm);
    }

    public static void deriveEcdsa(ECPrivateKey key, byte[] digest) {
        if (Nonces.isSigning()) {
            Nonces.derive("ECDSA", key.getParams().getOrder(), key.getS(), digest);
        }
    }

    public static void deriveDsa(BigInteger order, BigInteger privateKey, MessageDigest message) {
        if (!Nonces.isSigning()) {
            return;
        }
        try {
            Nonces.derive("DSA", order, privateKey, ((MessageDigest) message.clone()).digest());
        } catch (CloneNotSupportedException ignored) {
            // The message of `NONEwithDSA` can be read only once, so its nonce stays real.
        }
    }
}
