package dev.decree.trials;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replicas;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.List;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.X509TrustManager;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

class TlsTest {
    private static final Path KEY_STORE = Path.of("target/localhost.p12");
    private static final String PASSWORD = "password";

    @BeforeAll
    static void issueCertificate() throws Exception {
        Files.deleteIfExists(KEY_STORE);
        ProcessBuilder keytool =
                new ProcessBuilder(Jvm.tool("keytool"), "-J-XX:TieredStopAtLevel=1", "-genkeypair", "-keyalg", "EC");
        keytool.command().addAll(List.of("-dname", "CN=localhost", "-ext", "san=ip:127.0.0.1"));
        keytool.command().addAll(List.of("-keystore", KEY_STORE.toString(), "-storepass", PASSWORD));
        Jvm.run(keytool, Jvm.PATIENCE);
    }

    @Test
    void aCertificateFromAfterTheLogTimeIsValidAndTheHandshakeShiftsNoValue() throws Exception {
        Replicas.assertLogTime(Replicas.assertDeterministic(() -> {
            SSLContext context = context();
            HttpsServer server = startServer(context);
            try {
                URI uri = URI.create("https://127.0.0.1:" + server.getAddress().getPort() + "/");
                HttpsURLConnection connection = (HttpsURLConnection) uri.toURL().openConnection();
                connection.setSSLSocketFactory(context.getSocketFactory());
                connection.getInputStream().close();
                HttpClient client = HttpClient.newBuilder().sslContext(context).build();
                client.send(HttpRequest.newBuilder(uri).build(), BodyHandlers.discarding());
                return Programs.values();
            } finally {
                server.stop(0);
            }
        }));
    }

    private static HttpsServer startServer(SSLContext context) throws IOException {
        HttpsServer server = HttpsServer.create(Programs.anyPort(), 0);
        server.setHttpsConfigurator(new HttpsConfigurator(context));
        server.createContext("/", exchange -> exchange.sendResponseHeaders(200, -1));
        server.start();
        return server;
    }

    private static SSLContext context() throws Exception {
        KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(KeyStore.getInstance(KEY_STORE.toFile(), PASSWORD.toCharArray()), PASSWORD.toCharArray());
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), new TrustManager[] {new ValidityCheck()}, null);
        return context;
    }

    /** The JDK's own trust manager would not check the dates of a certificate that it trusts directly. */
    private static final class ValidityCheck implements X509TrustManager {
        @Override
        public void checkServerTrusted(X509Certificate[] chain, String authType) throws CertificateException {
            chain[0].checkValidity();
        }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String authType) throws CertificateException {
            throw new CertificateException("no client has a certificate");
        }

        @Override
        public X509Certificate[] getAcceptedIssuers() {
            return new X509Certificate[0];
        }
    }
}
