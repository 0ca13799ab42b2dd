package dev.decree.hook.clients;

import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.List;

/** Describes the proxy that a client would have used, as {@code http://[USER:PASSWORD@]HOST:PORT}. */
final class Proxies {
    private static final String BASIC = "Basic ";

    private Proxies() {}

    /** Returns the first choice of a selector, which may be null. */
    static Proxy select(ProxySelector selector, URI uri) {
        List<Proxy> proxies = selector == null ? null : selector.select(uri);
        return proxies == null || proxies.isEmpty() ? Proxy.NO_PROXY : proxies.get(0);
    }

    /**
     * Returns null unless it is an HTTP proxy.
     *
     * @param authorization the request's {@code Proxy-Authorization}, or null
     */
    static String describe(Proxy proxy, Object authorization) {
        return proxy.type() == Proxy.Type.HTTP && proxy.address() instanceof InetSocketAddress address
                ? describe(address.getHostString(), address.getPort(), authorization)
                : null;
    }

    static String describe(String host, int port, Object authorization) {
        String[] credentials = decode(authorization).split(":", 2);
        return credentials.length == 2
                ? describe(host, port, credentials[0], credentials[1])
                : describe(host, port, null, null);
    }

    /** The user and the password may be null. */
    static String describe(String host, int port, String user, String password) {
        String credentials = user == null || password == null ? "" : encode(user) + ":" + encode(password) + "@";
        return "http://" + credentials + Url.address(host, port);
    }

    private static String decode(Object authorization) {
        if (!(authorization instanceof String value) || !value.regionMatches(true, 0, BASIC, 0, BASIC.length())) {
            return "";
        }
        try {
            return new String(
                    Base64.getDecoder().decode(value.substring(BASIC.length()).strip()), StandardCharsets.UTF_8);
        } catch (IllegalArgumentException error) {
            return "";
        }
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }
}
