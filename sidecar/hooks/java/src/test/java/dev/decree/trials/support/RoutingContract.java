package dev.decree.trials.support;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replica.header;
import static dev.decree.trials.support.ScenarioServer.parameter;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.decree.trials.support.FakeServer.Request;
import java.net.InetSocketAddress;
import java.net.http.HttpRequest;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * How the hook routes and reports the calls of every HTTP client under generator 7.
 *
 * <p>The scenario posts {@link #QUESTION} to {@link #url}, with {@link #HEADERS} and through {@link #proxy}. It follows
 * redirects, and returns the response's URL, a space and its body.
 */
public abstract class RoutingContract {
    public static final String QUESTION = "question";
    public static final Map<String, String> HEADERS =
            Map.of("Authorization", "Bearer key", "Proxy-Authorization", "Basic cHJveHk=");

    final Scenario post;
    final boolean readsUnits;
    Replica replica;
    FakeServer sidecar;
    FakeServer service;

    protected RoutingContract(Scenario post, boolean readsUnits) {
        this.post = post;
        this.readsUnits = readsUnits;
    }

    /** Returns the URL that the running scenario calls. */
    public static String url() {
        return parameter("url");
    }

    /** Returns the address of its proxy, or null. */
    public static InetSocketAddress proxy() {
        String port = parameter("proxy");
        return port == null ? null : new InetSocketAddress("127.0.0.1", Integer.parseInt(port));
    }

    @BeforeEach
    void startServers() throws Exception {
        replica = Replicas.withRoomForReports();
        sidecar = FakeServer.responding("recorded");
        service = FakeServer.responding("direct");
    }

    @AfterEach
    void stopServers() throws Exception {
        sidecar.close();
        service.close();
        assertFalse(replica.output().contains("decree: "), replica.output());
    }

    @ParameterizedTest
    @ValueSource(strings = {"http://model.invalid:8080", "https://model.invalid"})
    void aMatchingCallGoesToTheSidecarAndKeepsItsUrl(String origin) throws Exception {
        String url = origin + "/v1/a%2Fb/chat?q=x%20y";
        String routes = "all=" + origin + " llm=" + origin + "/v1";
        assertEquals(url + " recorded", send(call(header(7, 9, LOG_TIME), routes, url)));

        Request request = sidecar.take();
        assertEquals("POST /v1/upstreams/llm/a%2Fb/chat?q=x%20y HTTP/1.1", request.line());
        assertEquals(QUESTION, request.body());
        assertEquals(sidecar.address(), request.headers().get("host"));
        assertEquals("9", request.headers().get("decree-command"));
        assertEquals(origin, request.headers().get("decree-origin"));
        assertEquals("Bearer key", request.headers().get("authorization"));
        assertEquals(readsUnits ? "1" : null, request.headers().get("decree-accept-stream"));
        assertNull(request.headers().get("proxy-authorization"));
        assertNull(request.headers().get("upgrade"));
        assertNull(replica.directCall("model.invalid", origin.startsWith("https") ? 443 : 8080));
        assertNull(replica.directCall("127.0.0.1", sidecar.port()));
    }

    @ParameterizedTest
    @ValueSource(strings = {"http://model.invalid/v1", "https://model.invalid/v1", "http://SIDECAR/v1/upstreams/llm"})
    void aProxyGetsNoCallForTheSidecar(String base) throws Exception {
        String url = base.replace("SIDECAR", sidecar.address()) + "/chat";
        String routes = "llm=http://model.invalid/v1 llm=https://model.invalid/v1";
        assertEquals(url + " recorded", send(throughProxy(call(header(7, 9, LOG_TIME), routes, url))));
        Request request = sidecar.take();
        assertEquals("POST /v1/upstreams/llm/chat HTTP/1.1", request.line());
        assertEquals("9", request.headers().get("decree-command"));
        assertNull(service.take());
    }

    @Test
    void anotherPathIsADirectCallAndIsReported() throws Exception {
        String url = "http://localhost:" + service.port() + "/v10?key=secret";
        assertEquals(
                url + " direct",
                send(call(header(7, 9, LOG_TIME), "llm=http://localhost:" + service.port() + "/v1", url)));
        assertEquals(List.of(), hookHeaders(service.take()));
        assertEquals(report("http localhost " + service.port()), replica.directCall("localhost", service.port()));
        assertNull(replica.directCall("127.0.0.1", service.port()));
    }

    @Test
    void aReadALoadAndAnOlderGeneratorAreNotRouted() throws Exception {
        String origin = "http://" + service.address();
        String load = "%s 7 load %d %064x".formatted(Replica.TOKEN, LOG_TIME, 1);
        for (String header : new String[] {null, "forged", load, Replica.readHeader(LOG_TIME)}) {
            assertEquals(origin + "/chat direct", send(call(header, "llm=" + origin, origin + "/chat")));
        }
        assertNull(replica.directCall("127.0.0.1", service.port()));

        assertEquals(origin + "/chat direct", send(call(header(6, 9, LOG_TIME), "llm=" + origin, origin + "/chat")));
        assertEquals(report("http 127.0.0.1 " + service.port()), replica.directCall("127.0.0.1", service.port()));
        assertNull(sidecar.take());
    }

    @Test
    void onlyGenerator7AcceptsAStreamAtAnEditedUrl() throws Exception {
        String url = "http://" + sidecar.address() + "/v1/upstreams/llm/chat";
        send(call(header(7, 9, LOG_TIME), "", url));
        assertEquals(readsUnits ? "1" : null, sidecar.take().headers().get("decree-accept-stream"));
        for (String header : new String[] {header(6, 9, LOG_TIME), null}) {
            send(call(header, "", url));
            assertEquals(List.of("decree-command"), hookHeaders(sidecar.take()));
        }
        assertNull(replica.directCall("127.0.0.1", sidecar.port()));
    }

    @Test
    void aRedirectAwayFromTheSidecarIsADirectCall() throws Exception {
        String location = "http://" + service.address() + "/file";
        sidecar.close();
        sidecar = FakeServer.responding(303, "location: " + location + "\r\n", "");
        assertEquals(
                location + " direct",
                send(call(header(7, 9, LOG_TIME), "llm=http://model.invalid", "http://model.invalid/chat")));
        Request request = service.take();
        assertEquals(service.address(), request.headers().get("host"));
        assertEquals(List.of(), hookHeaders(request));
        assertEquals(report("http 127.0.0.1 " + service.port()), replica.directCall("127.0.0.1", service.port()));
    }

    /** Reactor Netty opens a tunnel for every request, which the fake proxy does not serve. */
    protected boolean forwardsPlainRequestsToAProxy() {
        return true;
    }

    @Test
    void aRedirectAwayFromTheSidecarUsesTheProxyAndNamesItsOwnHost() throws Exception {
        assumeTrue(forwardsPlainRequestsToAProxy());
        String location = "http://files.invalid:" + service.port() + "/file";
        sidecar.close();
        sidecar = FakeServer.responding(303, "location: " + location + "\r\n", "");
        send(throughProxy(call(header(7, 9, LOG_TIME), "llm=http://model.invalid", "http://model.invalid/chat")));
        assertEquals("GET " + location + " HTTP/1.1", service.take().line());
        assertEquals(
                report("http files.invalid " + service.port()), replica.directCall("files.invalid", service.port()));
        assertNull(replica.directCall("127.0.0.1", service.port()));
    }

    HttpRequest.Builder call(String header, String routes, String url) throws Exception {
        HttpRequest.Builder request =
                replica.request(post.path() + "?key=secret", header).header("url", url);
        return routes.isEmpty() ? request : request.header("decree-hook-routes", sidecar.address() + " " + routes);
    }

    HttpRequest.Builder throughProxy(HttpRequest.Builder request) {
        return request.header("proxy", String.valueOf(service.port()));
    }

    String send(HttpRequest.Builder request) throws Exception {
        return replica.body(replica.send(request.POST(HttpRequest.BodyPublishers.noBody())));
    }

    String report(String address) throws Exception {
        return address + " POST " + post.path() + "\n";
    }

    static List<String> hookHeaders(Request request) {
        return request.headers().keySet().stream()
                .filter(name -> name.startsWith("decree"))
                .toList();
    }
}
