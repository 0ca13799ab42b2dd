package dev.decree.hook.command;

import static dev.decree.hook.bytecode.Call.call;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Call;
import dev.decree.hook.support.Status;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.util.HexFormat;

/**
 * Supplies the nonces of signatures, from generator 5 on.
 *
 * <p>Two DSA or ECDSA signatures with one nonce reveal the private key, and replicas or replays can sign different
 * messages in the same command. A nonce therefore also derives from the key and the message. A signer for which the
 * hook cannot see those gets real randomness.
 */
public final class Nonces {
    private static final ThreadLocal<Signing> CURRENT = new ThreadLocal<>();

    /** A running call of a signer. A provider's signer calls another one. */
    private static final class Signing {
        private final Signing parent;
        private final String signer;
        /** Null until the key and the message are known. */
        private Entropy entropy;

        Signing(Signing parent, String signer) {
            this.parent = parent;
            this.signer = signer;
        }
    }

    private static final class DerivedRandom extends SecureRandom {
        private static final long serialVersionUID = 1;

        private final transient Entropy entropy;

        DerivedRandom(Entropy entropy) {
            super(null, null);
            this.entropy = entropy;
        }

        @Override
        public void nextBytes(byte[] bytes) {
            entropy.draw("nonce", bytes);
        }
    }

    private Nonces() {}

    /** Returns advice for a method that signs. The call must lead to {@link #enter}. */
    public static Advice signing(Call enter) {
        return Advice.around(enter, call(Nonces.class, "exit"));
    }

    /** Begins a signature. The signer is a name for warnings, or null if it can safely repeat its random values. */
    public static void enter(String signer) {
        CURRENT.set(new Signing(CURRENT.get(), signer));
    }

    public static void exit() {
        CURRENT.set(CURRENT.get().parent);
    }

    /** Returns whether a command of generator 5 or later is making a signature that needs a secret nonce. */
    public static boolean isSigning() {
        return Scopes.has(Capability.SIGNATURE_NONCES) && signer() != null;
    }

    /**
     * Gives the running signature a fork of the command's entropy. A second signature of the same message has the next
     * fork, because some programs sign until the result has a certain form.
     */
    public static void derive(String scheme, BigInteger order, BigInteger privateKey, byte[] digest) {
        Scope scope = Scopes.current();
        if (scope == null || !isSigning()) {
            return;
        }
        HexFormat hex = HexFormat.of();
        String inputs = String.join("/", scheme, order.toString(16), privateKey.toString(16), hex.formatHex(digest));
        // The scope retains the fork's name, which should not contain the key.
        byte[] hash = new byte[Entropy.SEED_LENGTH];
        new Shake256(inputs.getBytes(StandardCharsets.UTF_8)).squeeze(hash);
        CURRENT.get().entropy = scope.entropy().fork("signature/".concat(hex.formatHex(hash)));
    }

    /** Returns the generator for a nonce. The application's own may have been seeded from the command's entropy. */
    public static SecureRandom generator(SecureRandom original) {
        if (!isSigning()) {
            return original;
        }
        Entropy entropy = CURRENT.get().entropy;
        return entropy == null ? new SecureRandom() : new DerivedRandom(entropy);
    }

    /** Warns if a command's draw from an ordinary {@code SecureRandom} may be a nonce. */
    public static void warnOfDraw() {
        String signer = signer();
        if (signer == null) {
            return;
        }
        String name = signer.replace('/', '.');
        if (!Scopes.has(Capability.SIGNATURE_NONCES)) {
            Status.warnOnce("a command signed with " + name + " under a generator that can repeat nonces."
                    + " Set app.deterministic.generator to 5, and then rotate the signing key.");
        } else if (CURRENT.get().entropy == null) {
            Status.warnUncovered("signatures in " + name);
        }
    }

    private static String signer() {
        Signing signing = CURRENT.get();
        return signing == null ? null : signing.signer;
    }
}
