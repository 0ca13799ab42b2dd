package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.CLASS_NAME;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.optionalRule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Nonces;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.Reflect;
import java.math.BigInteger;
import java.util.ArrayList;
import java.util.List;

/** Tells {@link Nonces} about Bouncy Castle's signers, which programs use both directly and through its provider. */
public final class BouncyCastle {
    private static final String SIGNERS = "org/bouncycastle/crypto/signers/";
    private static final List<String> DIGEST_SIGNERS = List.of(
            "DSASigner",
            "DSTU4145Signer",
            "ECDSASigner",
            "ECGOST3410Signer",
            "ECGOST3410_2012Signer",
            "ECNRSigner",
            "GOST3410Signer");

    private static final InstanceOf EC_KEY = new InstanceOf("org.bouncycastle.crypto.params.ECPrivateKeyParameters");
    private static final InstanceOf DSA_KEY = new InstanceOf("org.bouncycastle.crypto.params.DSAPrivateKeyParameters");
    private static final InstanceOf GOST_KEY =
            new InstanceOf("org.bouncycastle.crypto.params.GOST3410PrivateKeyParameters");

    private BouncyCastle() {}

    /** A signer may inherit its method from another one, and old versions lack some of the others. */
    public static List<Rule> rules() {
        Advice signing = Nonces.signing(call(Nonces.class, "enter", CLASS_NAME));
        Advice derive = before(call(BouncyCastle.class, "derive", CLASS_NAME, field("key"), argument(0)));
        Advice deriveSm2 = before(call(BouncyCastle.class, "derive", CLASS_NAME, field("ecKey"), argument(1)));
        Advice replaceGenerator = replaceArgument(1, call(Nonces.class, "generator", argument(1)));
        List<Rule> rules = new ArrayList<>(List.of(
                optionalRule(
                        "org/bouncycastle/util/BigIntegers",
                        "createRandomBigInteger(int, SecureRandom)",
                        replaceGenerator),
                optionalRule(SIGNERS + "SM2Signer", "generateSignature(..)", signing),
                optionalRule(SIGNERS + "SM2Signer", "calculateE(BigInteger, byte[])", deriveSm2),
                // These get real randomness. ECCSI draws its nonce before it has the message.
                optionalRule(SIGNERS + "ECCSISigner", "reset()", signing),
                optionalRule("org/bouncycastle/pqc/crypto/falcon/FalconSigner", "generateSignature(..)", signing)));
        for (String signer : DIGEST_SIGNERS) {
            rules.add(optionalRule(SIGNERS.concat(signer), "generateSignature(byte[])", signing, derive));
        }
        return rules;
    }

    /** Leaves it to the signer to reject a key that is not private. */
    public static void derive(String signer, Object key, byte[] digest) {
        if (!Nonces.isSigning()) {
            return;
        }
        String scheme = signer.substring(signer.lastIndexOf('/') + 1);
        if (EC_KEY.matches(key)) {
            Nonces.derive(scheme, number(key, "getParameters", "getN"), number(key, "getD"), digest);
        } else if (DSA_KEY.matches(key) || GOST_KEY.matches(key)) {
            Nonces.derive(scheme, number(key, "getParameters", "getQ"), number(key, "getX"), digest);
        }
    }

    private static BigInteger number(Object key, String... getters) {
        return (BigInteger) Reflect.get(key, getters);
    }
}
