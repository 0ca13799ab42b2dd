package dev.decree.hook.clients;

import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Status;
import java.io.File;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Writes the certificates that the JVM trusts by default to {@code status/trust.pem}, for the sidecar's calls. */
public final class TrustedIssuers {
    private static final int MAX_LENGTH = 4 << 20;
    private static final int LINE_LENGTH = 64;

    private static File directory;
    private static boolean isWritten;

    private TrustedIssuers() {}

    /** Sets the directory that the sidecar reads. */
    public static void configure(File statusDirectory) {
        directory = statusDirectory;
    }

    /** Writes the file the first time. Other threads wait for that, as their calls need it too. */
    static synchronized void publish() {
        if (isWritten) {
            return;
        }
        isWritten = true;
        Scopes.suspend();
        try {
            StatusFiles.replace(directory, "trust.pem", toPem(defaultIssuers()));
        } catch (GeneralSecurityException | RuntimeException error) {
            Status.warn("the hook cannot read the JVM's trust store, so the sidecar does not use it: " + error);
        } finally {
            Scopes.exit();
        }
    }

    private static List<X509Certificate> defaultIssuers() throws GeneralSecurityException {
        TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init((KeyStore) null);
        List<X509Certificate> issuers = new ArrayList<>();
        for (TrustManager manager : factory.getTrustManagers()) {
            if (manager instanceof X509TrustManager x509) {
                issuers.addAll(List.of(x509.getAcceptedIssuers()));
            }
        }
        return issuers;
    }

    /** Leaves out the certificates that do not fit. */
    private static String toPem(List<X509Certificate> certificates) throws GeneralSecurityException {
        Base64.Encoder encoder = Base64.getMimeEncoder(LINE_LENGTH, new byte[] {'\n'});
        StringBuilder pem = new StringBuilder();
        for (X509Certificate certificate : certificates) {
            String block = "-----BEGIN CERTIFICATE-----\n" + encoder.encodeToString(certificate.getEncoded())
                    + "\n-----END CERTIFICATE-----\n";
            if (pem.length() + block.length() <= MAX_LENGTH) {
                pem.append(block);
            }
        }
        return pem.toString();
    }
}
