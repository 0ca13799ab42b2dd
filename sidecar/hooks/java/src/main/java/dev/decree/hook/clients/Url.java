package dev.decree.hook.clients;

import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * An HTTP URL. {@code java.net.URI} would reject some that clients accept, such as one with {@code |} in its query.
 *
 * @param scheme {@code http} or {@code https}
 * @param host in lower case, and without the brackets of an IPv6 address
 * @param target the raw path and query
 */
record Url(String scheme, String host, int port, String target) {
    private static final Pattern SYNTAX = Pattern.compile(
            "(?is)(https?)://(?:[^/?#]*@)?(\\[[^\\]]+\\]|[^:/?#]+)(?::(\\d{0,5}))?([/?][^#]*)?(?:#.*)?");

    /** Returns null unless the text is an absolute HTTP URL. */
    static Url parse(String text) {
        Matcher parts = SYNTAX.matcher(text);
        if (!parts.matches()) {
            return null;
        }
        String port = parts.group(3);
        return of(
                parts.group(1),
                parts.group(2),
                port == null || port.isEmpty() ? -1 : Integer.parseInt(port),
                parts.group(4));
    }

    /** Also accepts a WebSocket's URL, as that begins with an HTTP request. */
    static Url parseWithWebSocket(String text) {
        return parse(text.regionMatches(true, 0, "ws", 0, 2) ? "http" + text.substring(2) : text);
    }

    /**
     * Returns null unless the scheme is HTTP's.
     *
     * @param port negative for the default
     * @param target may be null, or an absolute URL as in a request to a proxy
     */
    static Url of(String scheme, String host, int port, String target) {
        String name = scheme.toLowerCase(Locale.ROOT);
        if (!name.equals("http") && !name.equals("https")) {
            return null;
        }
        String relative = target == null ? "" : target;
        Url absolute = relative.startsWith("/") ? null : parse(relative);
        return new Url(
                name,
                normalizeHost(host),
                port < 0 ? defaultPort(name) : port,
                absolute == null ? relative : absolute.target);
    }

    /** Returns {@code HOST:PORT}. */
    static String address(String host, int port) {
        return bracketed(normalizeHost(host)) + ":" + port;
    }

    static String normalizeHost(String host) {
        return host.toLowerCase(Locale.ROOT).replace("[", "").replace("]", "");
    }

    String address() {
        return address(host, port);
    }

    /** Returns {@code SCHEME://HOST[:PORT]}, without a default port. */
    String origin() {
        return scheme + "://" + (port == defaultPort(scheme) ? bracketed(host) : address());
    }

    String path() {
        int query = target.indexOf('?');
        return query < 0 ? target : target.substring(0, query);
    }

    @Override
    public String toString() {
        return origin() + target;
    }

    private static String bracketed(String host) {
        return host.contains(":") ? "[" + host + "]" : host;
    }

    private static int defaultPort(String scheme) {
        return scheme.equals("https") ? 443 : 80;
    }
}
