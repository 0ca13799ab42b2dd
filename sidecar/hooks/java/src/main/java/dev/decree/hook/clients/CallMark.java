package dev.decree.hook.clients;

import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Locale;

/** The {@code decree-command} header, by which the sidecar tells a command's calls from those of reads. */
final class CallMark {
    static final String HEADER = "decree-command";

    private static final String UPSTREAMS = "/v1/upstreams/";
    private static final List<String> LOOPBACK_HOSTS = List.of("127.0.0.1", "localhost", "::1", "[::1]");

    private CallMark() {}

    /** Returns the position of the current command, or {@code none}. */
    static String value() {
        Scope scope = Scopes.current();
        return scope == null || scope.command().isLoad()
                ? "none"
                : scope.command().position();
    }

    /** Returns whether a request with these parts of a URL goes to the sidecar's upstreams. Any may be null. */
    static boolean isUpstream(Object scheme, Object host, Object path) {
        return hasUpstreamPath(path)
                && scheme instanceof String name
                && name.equalsIgnoreCase("http")
                && host instanceof String address
                && LOOPBACK_HOSTS.contains(address.toLowerCase(Locale.ROOT));
    }

    static boolean hasUpstreamPath(Object path) {
        return path instanceof String text && text.startsWith(UPSTREAMS);
    }

    /** Returns whether a socket address is on the loopback interface or belongs to a Unix socket. */
    static boolean isLocal(Object address) {
        if (address instanceof InetSocketAddress internet) {
            return !internet.isUnresolved() && internet.getAddress().isLoopbackAddress();
        }
        return address != null;
    }
}
