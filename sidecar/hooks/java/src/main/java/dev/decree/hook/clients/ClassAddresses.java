package dev.decree.hook.clients;

import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Set;

/** The addresses that lead to the application's own class. {@code crds/wire/src/hook.rs} specifies their sources. */
public final class ClassAddresses {
    private static final String VARIABLE = "DECREE_CLASS_ADDRESSES";
    private static final List<String> LOOPBACK_ADDRESSES = List.of("127.0.0.1", "::1", "0:0:0:0:0:0:0:1");
    private static final int DEFAULT_PORT = 80;

    private static File file;
    private static volatile Set<String> known;

    private ClassAddresses() {}

    /** Sets the file that the sidecar writes. */
    public static void configure(File sidecarFile) {
        file = sidecarFile;
    }

    /**
     * Only a command may ask, because the sidecar may not have written its file before the first one.
     *
     * @param port negative for the default
     */
    static boolean contains(String host, int port) {
        if (known == null) {
            known = parse(readFile() + "," + Objects.requireNonNullElse(System.getenv(VARIABLE), ""));
        }
        return known.contains(normalize(host) + ":" + (port < 0 ? DEFAULT_PORT : port));
    }

    private static Set<String> parse(String list) {
        Set<String> addresses = new HashSet<>();
        for (String entry : list.split(",")) {
            String address = entry.strip();
            int colon = address.lastIndexOf(':');
            if (colon > 0) {
                addresses.add(normalize(address.substring(0, colon)) + address.substring(colon));
            }
        }
        return addresses;
    }

    private static String normalize(String host) {
        String name = host.toLowerCase(Locale.ROOT).replace("[", "").replace("]", "");
        if (name.endsWith(".")) {
            name = name.substring(0, name.length() - 1);
        }
        return LOOPBACK_ADDRESSES.contains(name) ? "localhost" : name;
    }

    private static String readFile() {
        try (InputStream input = new FileInputStream(file)) {
            return new String(input.readAllBytes(), StandardCharsets.ISO_8859_1);
        } catch (IOException error) {
            // An older sidecar writes none.
            return "";
        }
    }
}
