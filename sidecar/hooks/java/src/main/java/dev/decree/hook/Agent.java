package dev.decree.hook;

import dev.decree.hook.clients.ClassAddresses;
import dev.decree.hook.clients.DirectCalls;
import dev.decree.hook.clients.Refusals;
import dev.decree.hook.clients.TrustedIssuers;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.Initialization;
import dev.decree.hook.command.MonotonicTime;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.command.StartupSeed;
import dev.decree.hook.handlers.Handlers;
import dev.decree.hook.jdk.CollectionOrder;
import dev.decree.hook.jdk.WrittenFiles;
import dev.decree.hook.servers.Requests;
import dev.decree.hook.support.Status;
import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.instrument.Instrumentation;
import java.lang.instrument.UnmodifiableClassException;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The entry point that {@code -javaagent} runs before the application. */
public final class Agent {
    private Agent() {}

    /** Installs the hook. If that fails, the application still starts, and the sidecar reports the cause. */
    public static void premain(String options, Instrumentation instrumentation) {
        try {
            File directory = hookDirectory();
            Status.reportLoaded(directory);
            if (Agent.class.getClassLoader() != null) {
                throw new IllegalStateException("its jar must be named decree-hook.jar");
            }
            Requests.configure(new HookHeader(readToken(directory)), new Handlers(new File(directory, "handlers")));
            ClassAddresses.configure(new File(directory, "addresses"));
            DirectCalls.configure(new File(directory, "status"));
            Refusals.configure(new File(directory, "blocked"));
            TrustedIssuers.configure(new File(directory, "status"));
            WrittenFiles.configure(directory);
            StartupSeed.configure(new File(directory, "seed"));
            Initialization.beginStartup();
            openHttpClient(instrumentation);
            install(instrumentation);
        } catch (IOException
                | URISyntaxException
                | UnmodifiableClassException
                | RuntimeException
                | LinkageError error) {
            Status.fail("The Java hook could not start: " + error + ".");
        }
    }

    /** Returns the directory that holds {@code java/decree-hook.jar}. */
    private static File hookDirectory() throws URISyntaxException {
        String entry =
                ClassLoader.getSystemResource("dev/decree/hook/Agent.class").getPath();
        File jar = new File(new URI(entry.substring(0, entry.lastIndexOf("!/"))));
        return jar.getParentFile().getParentFile();
    }

    private static String readToken(File directory) throws IOException {
        try (InputStream input = new FileInputStream(new File(directory, "token"))) {
            return new String(input.readAllBytes(), StandardCharsets.ISO_8859_1);
        }
    }

    /** Lets the hook, but not the application, create the requests with which the JDK's client follows redirects. */
    private static void openHttpClient(Instrumentation instrumentation) {
        Module client = ModuleLayer.boot().findModule("java.net.http").orElse(null);
        if (client != null) {
            Map<String, Set<Module>> opens = Map.of("jdk.internal.net.http", Set.of(Agent.class.getModule()));
            instrumentation.redefineModule(client, Set.of(), Map.of(), opens, Set.of(), Map.of());
        }
    }

    private static void install(Instrumentation instrumentation) throws UnmodifiableClassException {
        Rules rules = new Rules();
        // Edited code calls these while classes initialize, so their own classes must be ready before.
        Capability.values();
        Scopes.initialEntropy();
        MonotonicTime.nanoTime();
        Set<Class<?>> edited = new HashSet<>();
        List<Class<?>> pending = unedited(instrumentation, rules, edited);
        instrumentation.addTransformer(new Transformer(rules), true);
        // The JVM does not show a transformer the classes that the transformer itself loads.
        while (!pending.isEmpty()) {
            instrumentation.retransformClasses(pending.toArray(new Class<?>[0]));
            edited.addAll(pending);
            pending = unedited(instrumentation, rules, edited);
        }
        CollectionOrder.hashEnumsByName(instrumentation.getAllLoadedClasses());
    }

    private static List<Class<?>> unedited(Instrumentation instrumentation, Rules rules, Set<Class<?>> edited) {
        List<Class<?>> found = new ArrayList<>();
        for (Class<?> type : instrumentation.getAllLoadedClasses()) {
            if (!edited.contains(type)
                    && !rules.forClass(type.getName().replace('.', '/')).isEmpty()) {
                found.add(type);
            }
        }
        return found;
    }
}
