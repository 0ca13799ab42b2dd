package dev.decree.hook.clients;

import java.util.LinkedHashSet;
import java.util.Set;

/** The hosts and ports that were added most recently. */
final class AddressSet {
    private static final int CAPACITY = 256;

    private final Set<String> addresses = new LinkedHashSet<>();

    synchronized void add(String host, int port) {
        String address = Url.address(host, port);
        addresses.remove(address);
        addresses.add(address);
        if (addresses.size() > CAPACITY) {
            addresses.remove(addresses.iterator().next());
        }
    }

    synchronized boolean contains(String host, int port) {
        return !addresses.isEmpty() && addresses.contains(Url.address(host, port));
    }
}
