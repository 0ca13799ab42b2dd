package dev.decree.hook.clients;

import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Locale;

/**
 * The {@code decree-command} header, by which the sidecar tells a command's calls from those of reads. It also keeps a
 * barrier, or a read of the application's own class, from waiting for the handler that requests it.
 */
final class CallMark {
    static final String HEADER = "decree-command";
    static final String UPSTREAMS = "/v1/upstreams/";

    private static final String BARRIER = "/v1/barrier";
    private static final List<String> LOOPBACK_HOSTS = List.of("127.0.0.1", "localhost", "::1", "[::1]");

    private CallMark() {}

    /** Returns the position of the current command, or {@code none}. */
    static String value() {
        Scope scope = Scopes.marked();
        return scope == null || !scope.command().isInLog()
                ? "none"
                : scope.command().position();
    }

    /** Returns whether a request with these parts of a URL goes to the upstreams or the barrier. Any may be null. */
    static boolean appliesTo(Object scheme, Object host, Object path) {
        return hasMarkedPath(path)
                && scheme instanceof String name
                && name.equalsIgnoreCase("http")
                && host instanceof String address
                && LOOPBACK_HOSTS.contains(address.toLowerCase(Locale.ROOT));
    }

    /** Returns whether a command is calling its own class at a URL with these parts. A negative port is the default. */
    static boolean isOwnRead(Object scheme, Object host, int port) {
        return marksOwnReads()
                && scheme instanceof String name
                && name.equalsIgnoreCase("http")
                && host instanceof String address
                && ClassAddresses.contains(address, port);
    }

    /** Does the same for the remote address of a connection. */
    static boolean isOwnRead(Object address) {
        return marksOwnReads()
                && address instanceof InetSocketAddress internet
                && ClassAddresses.contains(internet.getHostString(), internet.getPort());
    }

    /** Returns whether the running code's requests to its own class get the mark. */
    private static boolean marksOwnReads() {
        Scope scope = Scopes.marked();
        return scope != null && scope.command().isInLog() && scope.command().has(Capability.HANDLERS);
    }

    static boolean hasMarkedPath(Object path) {
        return path instanceof String text
                && (text.startsWith(UPSTREAMS) || text.equals(BARRIER) || text.startsWith(BARRIER + "?"));
    }

    /** Returns whether a socket address is on the loopback interface or belongs to a Unix socket. */
    static boolean isLocal(Object address) {
        if (address instanceof InetSocketAddress internet) {
            return !internet.isUnresolved() && internet.getAddress().isLoopbackAddress();
        }
        return address != null;
    }
}
