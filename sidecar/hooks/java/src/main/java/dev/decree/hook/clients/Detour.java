package dev.decree.hook.clients;

import java.util.List;
import java.util.function.BiConsumer;

/**
 * The way of one routed request to the sidecar.
 *
 * @param original what the application has asked for
 * @param sidecar what the client requests in its place
 * @param position that of the command
 */
record Detour(Url original, Url sidecar, String position) {
    static final String ORIGIN = "decree-origin";
    /** The headers that a routed request gains. They must not follow a redirect to another server. */
    static final List<String> ADDED_HEADERS = List.of(CallMark.HEADER, ORIGIN, Routing.ACCEPT_STREAM);
    /** The headers that it loses. */
    static final List<String> DROPPED_HEADERS = List.of("Host", "Proxy-Authorization", "Proxy-Connection");

    /**
     * Returns the detour by the longest matching prefix, or null.
     *
     * @param routes {@code ADDRESS NAME=PREFIX NAME=PREFIX ...}
     */
    static Detour find(String routes, Url url, String position) {
        String[] fields = routes.split(" ");
        String name = null;
        int longest = -1;
        for (int i = 1; i < fields.length; i++) {
            int separator = fields[i].indexOf('=');
            Url prefix = separator < 0 ? null : Url.parse(fields[i].substring(separator + 1));
            if (prefix != null && prefix.target().length() > longest && isBelow(url, prefix)) {
                name = fields[i].substring(0, separator);
                longest = prefix.target().length();
            }
        }
        Url api = name == null ? null : Url.parse("http://" + fields[0]);
        if (api == null) {
            return null;
        }
        String target = CallMark.UPSTREAMS + name + url.target().substring(longest);
        return new Detour(url, new Url("http", api.host(), api.port(), target), position);
    }

    /** Passes the headers that the request gains to {@code set}. */
    void addHeaders(BiConsumer<String, String> set) {
        set.accept(CallMark.HEADER, position);
        set.accept(ORIGIN, original.origin());
    }

    /** Does the same, also with {@code Host}, for a client that has already set that. */
    void addHeadersAndHost(BiConsumer<String, String> set) {
        set.accept("Host", sidecar.address());
        addHeaders(set);
    }

    private static boolean isBelow(Url url, Url prefix) {
        String path = url.path();
        return url.origin().equals(prefix.origin())
                && (path.equals(prefix.target()) || path.startsWith(prefix.target() + "/"));
    }
}
