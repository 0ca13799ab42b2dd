package dev.decree.trials;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import dev.decree.trials.support.FakeServer;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.RefusalContract;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import dev.decree.trials.support.ScenarioServer;
import java.io.IOException;
import java.io.InputStream;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.List;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import javax.net.ssl.X509TrustManager;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

class TlsTest extends RefusalContract {
    private static final Path KEY_STORE = Path.of("target/localhost.p12");
    private static final String PASSWORD = "password";

    private static volatile Socket kept;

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

    @Test
    void aCommandCannotWriteToAnOpenTlsSocketButMayCloseOne() throws Exception {
        HttpsServer server = startServer(context());
        try {
            int port = server.getAddress().getPort();
            Scenario connect = () -> {
                SSLSocket socket = (SSLSocket) context().getSocketFactory().createSocket("localhost", port());
                socket.startHandshake();
                kept = socket;
                return "";
            };
            read(connect, port);
            command(
                    () -> {
                        kept.close();
                        return "";
                    },
                    "",
                    port);
            read(connect, port);
            assertRefused(
                    () -> {
                        kept.getOutputStream().write(1);
                        return "";
                    },
                    port);
            read(
                    () -> {
                        kept.close();
                        return "";
                    },
                    port);
        } finally {
            server.stop(0);
        }
    }

    @Test
    void theSidecarGetsTheJvmsTrustStoreBeforeTheFirstSecureCall() throws Exception {
        Scenario call = () -> {
            URI.create("https://pay.invalid/").toURL().openStream().close();
            return Programs.values();
        };
        String[] options = {"-Djavax.net.ssl.trustStore=" + KEY_STORE, "-Djavax.net.ssl.trustStorePassword=" + PASSWORD
        };
        try (Replica trusting = Replica.of(ScenarioServer.class, options);
                FakeServer sidecar = FakeServer.responding("")) {
            HttpRequest.Builder request = trusting.request(call.path(), Replica.header(1, Replica.LOG_TIME))
                    .header("decree-hook-routes", sidecar.address());
            assertEquals(trusting.body(trusting.send(request)), trusting.body(trusting.send(request)));
            Path file = trusting.statusFile("trust.pem");
            try (InputStream pem = Files.newInputStream(file)) {
                assertEquals(
                        List.of(KeyStore.getInstance(KEY_STORE.toFile(), PASSWORD.toCharArray())
                                .getCertificate("mykey")),
                        CertificateFactory.getInstance("X.509").generateCertificates(pem));
            }
            assertEquals("rw-r--r--", PosixFilePermissions.toString(Files.getPosixFilePermissions(file)));
        }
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
