package dev.decree.hook.clients;

import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Command;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;

/** The parsed header {@code decree-hook-routes}: the sidecar's address, the prefixes and the address rules. */
final class Routes {
    /** The upstream for a request that is under no prefix. */
    private static final String DEFAULT_UPSTREAM = "_";

    private static final String ANY_PORT = "*";
    private static final Pattern LOOPBACK =
            Pattern.compile("localhost|127(\\.\\d{1,3}){3}|0\\.0\\.0\\.0|::1?|(0:){7}[01]");

    private record Prefix(String upstream, Url url) {
        boolean covers(Url other) {
            String path = other.path();
            return other.origin().equals(url.origin())
                    && (path.equals(url.target()) || path.startsWith(url.target() + "/"));
        }
    }

    private record AddressRule(boolean isDirect, String host, String port) {}

    /** The header changes only with the engine's settings. */
    private static volatile Routes latest;

    private final String header;
    /** Null if the header is malformed. */
    private final Url api;

    private final List<Prefix> prefixes = new ArrayList<>();
    private final List<AddressRule> rules = new ArrayList<>();

    Routes(String header) {
        this.header = header;
        String[] fields = header.split(" ");
        api = fields.length == 0 ? null : Url.parse("http://" + fields[0]);
        for (int i = 1; i < fields.length; i++) {
            add(fields[i]);
        }
    }

    /** Takes a command that has routes. */
    static Routes of(Command command) {
        Routes routes = latest;
        if (routes == null || !routes.header.equals(command.routes())) {
            routes = new Routes(command.routes());
            latest = routes;
        }
        return routes;
    }

    /** Returns whether all the traffic of a command, which may be null, is routed, allowed or refused. */
    static boolean coverEverything(Command command) {
        return command != null && command.has(Capability.ALL_CALLS) && command.routes() != null;
    }

    private void add(String field) {
        int equals = field.indexOf('=');
        int colon = field.lastIndexOf(':');
        if (equals >= 0) {
            Url url = Url.parse(field.substring(equals + 1));
            if (url != null) {
                prefixes.add(new Prefix(field.substring(0, equals), url));
            }
        } else if (colon > 0 && (field.startsWith("-") || field.startsWith("+"))) {
            String host = canonical(field.substring(1, colon));
            rules.add(new AddressRule(field.startsWith("-"), host, field.substring(colon + 1)));
        }
    }

    /** Returns the sidecar's URL for a request by the longest matching prefix, or null. */
    Url byPrefix(Url url) {
        Prefix longest = null;
        int length = -1;
        for (Prefix prefix : prefixes) {
            if (prefix.url().target().length() > length && prefix.covers(url)) {
                longest = prefix;
                length = prefix.url().target().length();
            }
        }
        return longest == null
                ? null
                : atSidecar(longest.upstream(), url.target().substring(length));
    }

    /** Returns the sidecar's URL for a request that is under no prefix, or null. */
    Url byDefault(Url url) {
        return atSidecar(DEFAULT_UPSTREAM, url.target().startsWith("/") ? url.target() : "/" + url.target());
    }

    /** Returns whether an address is the sidecar's, or the first rule for it leaves it direct. */
    boolean leavesDirect(String host, int port) {
        String name = canonical(host);
        if (api != null && port == api.port() && name.equals(canonical(api.host()))) {
            return true;
        }
        String number = String.valueOf(port);
        for (AddressRule rule : rules) {
            if (rule.host().equals(name)
                    && (rule.port().equals(number) || rule.port().equals(ANY_PORT))) {
                return rule.isDirect();
            }
        }
        return false;
    }

    private Url atSidecar(String upstream, String rest) {
        return api == null ? null : new Url("http", api.host(), api.port(), CallMark.UPSTREAMS + upstream + rest);
    }

    /** Gives the spellings of one host one form. The JDK writes every group of an IPv6 address. */
    private static String canonical(String host) {
        String name = Url.normalizeHost(host);
        if (name.endsWith(".")) {
            name = name.substring(0, name.length() - 1);
        }
        if (LOOPBACK.matcher(name).matches()) {
            return "localhost";
        }
        return name.contains("::") ? expand(name) : name;
    }

    private static String expand(String address) {
        List<String> groups =
                new ArrayList<>(List.of(address.replace("::", ":_:").split(":")));
        groups.removeIf(String::isEmpty);
        int gap = groups.indexOf("_");
        groups.remove(gap);
        while (groups.size() < 8) {
            groups.add(gap, "0");
        }
        return String.join(":", groups);
    }
}
