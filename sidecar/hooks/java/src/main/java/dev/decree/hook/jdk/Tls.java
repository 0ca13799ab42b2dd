package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;

import dev.decree.hook.bytecode.Rule;
import java.util.List;

/**
 * Runs TLS handshakes outside the command. In a replay, a certificate may not be valid yet at the log time. Session
 * keys must also not be derivable from the log.
 */
public final class Tls {
    private Tls() {}

    public static List<Rule> rules() {
        return List.of(
                rule("sun/security/ssl/TransportContext", "kickstart() | dispatch(Plaintext)", SUSPENDED),
                rule("sun/security/ssl/SSLEngineImpl$DelegatedTask", "run()", SUSPENDED),
                // Native TLS libraries call this too.
                rule("sun/security/ssl/X509TrustManagerImpl", "checkTrusted(..)", SUSPENDED));
    }
}
