package dev.decree.hook.clients;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class RoutesTest {
    private static final String ROUTES = "127.0.0.1:7070 files=https://a.test/v1/files llm=https://a.test/v1"
            + " six=http://[::1]:81 sign=http://b.test/a=b";

    @ParameterizedTest
    @CsvSource({
        "https://a.test/v1, llm, https://a.test",
        "https://a.test/v1?a=/b|c, llm?a=/b|c, https://a.test",
        "HTTPS://user:secret@A.Test:443/v1/a%2Fb#part, llm/a%2Fb, https://a.test",
        "https://a.test/v1/files/7, files/7, https://a.test",
        "https://a.test/v1/files7, llm/files7, https://a.test",
        "http://[::1]:81/, six/, http://[::1]:81",
        "http://b.test/a=b/c, sign/c, http://b.test"
    })
    void theLongestPrefixWins(String url, String target, String origin) {
        assertEquals(
                "http://127.0.0.1:7070/v1/upstreams/" + target,
                new Routes(ROUTES).byPrefix(Url.parse(url)).toString());
        assertEquals(origin, Url.parse(url).origin());
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "http://a.test/v1",
                "https://a.test:444/v1",
                "https://a.test/v10",
                "https://a.test/V1",
                "https://a.test/",
                "https://a.test.other.test/v1",
                "https://a.test@other.test/v1",
                "https://other.test?@a.test/v1"
            })
    void anotherSchemeHostPortOrSegmentDoesNotMatch(String url) {
        assertNull(new Routes(ROUTES).byPrefix(Url.parse(url)));
    }

    @ParameterizedTest
    @CsvSource({
        "localhost, 7070, true",
        "127.1.2.3, 6379, true",
        "0:0:0:0:0:0:0:1, 6379, true",
        "::, 6379, true",
        "0.0.0.0, 9000, false",
        "127.example.test, 6379, false",
        "DB.test., 5432, true",
        "db.test, 5433, false",
        "fd00:0:0:0:0:0:0:1, 25, true",
        "fd00::2, 25, false"
    })
    void theFirstRuleForAnAddressWins(String host, int port, boolean isDirect) {
        Routes routes = new Routes(ROUTES + " +127.0.0.1:9000 -localhost:* -db.test:5432 -[fd00::1]:25");
        assertEquals(isDirect, routes.leavesDirect(host, port));
    }
}
