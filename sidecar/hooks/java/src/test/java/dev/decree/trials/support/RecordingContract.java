package dev.decree.trials.support;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replica.header;
import static dev.decree.trials.support.ScenarioServer.parameter;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.decree.trials.support.FakeServer.Request;
import java.net.ConnectException;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** What generator 8 adds to the {@link RoutingContract}. The scenario also gives its client the {@link #timeout}. */
public abstract class RecordingContract extends RoutingContract {
    private static final int SHORT_TIMEOUT = 20;

    private final String limits;
    private final Class<?> timeoutError;

    /** Takes the value of {@code decree-timeout}, with N for the timeout, and the client's exception for that. */
    protected RecordingContract(Scenario post, boolean readsUnits, String limits, Class<?> timeoutError) {
        super(post, readsUnits);
        this.limits = limits;
        this.timeoutError = timeoutError;
    }

    /** Returns how long the running scenario waits for a response. */
    public static Duration timeout() {
        String millis = parameter("timeout");
        return millis == null ? Jvm.PATIENCE : Duration.ofMillis(Long.parseLong(millis));
    }

    @ParameterizedTest
    @ValueSource(strings = {"http://pay.invalid:8080", "https://pay.invalid"})
    void aCallUnderNoPrefixGoesToTheDefaultUpstream(String origin) throws Exception {
        String url = origin + "/a%2Fb/refund?q=x%20y";
        assertEquals(url + " recorded", send(command("llm=" + origin + "/v1", url)));
        Request request = sidecar.take();
        assertEquals("POST /v1/upstreams/_/a%2Fb/refund?q=x%20y HTTP/1.1", request.line());
        assertEquals(QUESTION, request.body());
        Map<String, String> headers = request.headers();
        assertEquals(sidecar.address(), headers.get("host"));
        assertEquals("9", headers.get("decree-command"));
        assertEquals(origin, headers.get("decree-origin"));
        assertEquals(readsUnits ? "1" : null, headers.get("decree-accept-stream"));
        assertTrue(headers.get("decree-task").matches("[!-~]{1,64}"), headers.toString());
        assertNull(headers.get("decree-proxy"));
        assertNull(headers.get("decree-detached"));
    }

    @Test
    void aRuleLeavesAnAddressDirectUnlessAPrefixNamesIt() throws Exception {
        String origin = "http://" + service.address();
        String routes = "llm=" + origin + "/v1 -localhost:*";
        assertEquals(origin + "/chat direct", send(command(routes, origin + "/chat")));
        assertEquals(List.of(), hookHeaders(service.take()));
        assertNull(replica.directCall("127.0.0.1", service.port()));
        assertEquals(origin + "/v1/chat recorded", send(command(routes, origin + "/v1/chat")));
    }

    @Test
    void aDirectCallMayUseAProxyThatNoRuleNames() throws Exception {
        assumeTrue(forwardsPlainRequestsToAProxy());
        send(throughProxy(command("-files.invalid:80", "http://files.invalid/file")));
        assertEquals("POST http://files.invalid/file HTTP/1.1", service.take().line());
    }

    @Test
    void theSidecarLearnsOfTheProxyAndOfADetachedCommand() throws Exception {
        String detached = header(9, LOG_TIME) + " - - key 0";
        send(throughProxy(call(detached, "-other.invalid:*", "https://pay.invalid/refund")));
        Map<String, String> headers = sidecar.take().headers();
        assertEquals("http://" + service.address(), headers.get("decree-proxy"));
        assertEquals("1", headers.get("decree-detached"));
        assertNull(service.take());
    }

    @ParameterizedTest
    @ValueSource(strings = {"https://pay.invalid/refund", "http://SIDECAR/v1/upstreams/pay/refund"})
    void theSidecarGetsTheTimeoutInPlaceOfTheClient(String template) throws Exception {
        replaceSidecar((request, output) -> {
            Thread.sleep(5 * SHORT_TIMEOUT);
            FakeServer.write(output, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\nla");
            Thread.sleep(5 * SHORT_TIMEOUT);
            FakeServer.write(output, "te");
        });
        String url = template.replace("SIDECAR", sidecar.address());
        assertEquals(url + " late", send(command(url).header("timeout", String.valueOf(SHORT_TIMEOUT))));
        Map<String, String> headers = sidecar.take().headers();
        assertEquals(limits.replace("N", String.valueOf(SHORT_TIMEOUT)), headers.get("decree-timeout"));
        assertEquals(url.equals(template) ? "https://pay.invalid" : null, headers.get("decree-origin"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"timeout", "connect"})
    void theSidecarsErrorBecomesTheClientsException(String kind) throws Exception {
        sidecar.close();
        sidecar = FakeServer.responding(503, "decree-error: " + kind + " no luck\r\n", "discarded");
        HttpRequest.Builder request = command("https://pay.invalid/refund").POST(HttpRequest.BodyPublishers.noBody());
        String trace = Programs.await(replica.send(request)).body();
        Class<?> expected = kind.equals("timeout") ? timeoutError : ConnectException.class;
        assertTrue(trace.contains(expected.getName() + ": no luck"), trace);
        sidecar.take();
        assertNull(sidecar.take(), "a retry");
    }

    @Test
    void everyRedirectIsRoutedUntilOneLeadsToADirectAddress() throws Exception {
        String last = "http://" + service.address() + "/file";
        Map<String, String> locations = Map.of("first", "/second", "second", "http://cdn.invalid/third", "third", last);
        replaceSidecar((request, output) -> {
            String location = locations.get(request.line().split("[/ ]")[5]);
            FakeServer.write(
                    output,
                    "HTTP/1.1 303 X\r\nconnection: close\r\ncontent-length: 0\r\nlocation: " + location + "\r\n\r\n");
        });
        assertEquals(last + " direct", send(command("-" + service.address(), "http://pay.invalid/first")));
        String task = sidecar.take().headers().get("decree-task");
        for (String hop : List.of("pay.invalid/second", "cdn.invalid/third")) {
            Request request = sidecar.take();
            assertEquals("GET /v1/upstreams/_/" + hop.split("/")[1] + " HTTP/1.1", request.line());
            assertEquals("http://" + hop.split("/")[0], request.headers().get("decree-origin"));
            assertEquals("9", request.headers().get("decree-command"));
            assertEquals(task, request.headers().get("decree-task"));
            if (hop.startsWith("pay") && keepsHeadersInARedirect()) {
                assertEquals("Bearer key", request.headers().get("authorization"));
            }
        }
        assertEquals(List.of(), hookHeaders(service.take()));
    }

    /** {@code HttpURLConnection} and version 5 of Apache's client drop all of them when a POST becomes a GET. */
    protected boolean keepsHeadersInARedirect() {
        return true;
    }

    @Test
    void aRedirectFromADirectAddressIsRoutedOrRefused() throws Exception {
        service.close();
        service = FakeServer.responding(303, "location: http://cdn.invalid/file\r\n", "");
        HttpRequest.Builder request = command("-" + service.address(), "http://" + service.address() + "/file");
        String result = Programs.await(replica.send(request)).body();
        if (routesARedirectFromADirectAddress()) {
            assertEquals("http://cdn.invalid/file recorded", result);
            assertNull(sidecar.take().headers().get("upgrade"));
        } else {
            assertTrue(result.contains(RefusalContract.message("cdn.invalid:80")), result);
        }
    }

    protected boolean routesARedirectFromADirectAddress() {
        return true;
    }

    private void replaceSidecar(FakeServer.Responder responder) throws Exception {
        sidecar.close();
        sidecar = new FakeServer(responder);
    }

    private HttpRequest.Builder command(String url) throws Exception {
        return command("-other.invalid:*", url);
    }

    private HttpRequest.Builder command(String routes, String url) throws Exception {
        return call(header(9, LOG_TIME), routes, url);
    }
}
