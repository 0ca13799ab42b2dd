package dev.decree.hook;

import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.CLASS_NAME;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.MethodEdit;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.clients.ApacheClients;
import dev.decree.hook.clients.ApacheRouting;
import dev.decree.hook.clients.EntryPoints;
import dev.decree.hook.clients.JdkClients;
import dev.decree.hook.clients.JdkRedirects;
import dev.decree.hook.clients.JdkRouting;
import dev.decree.hook.clients.NettyClients;
import dev.decree.hook.clients.NettyConnections;
import dev.decree.hook.clients.NettyTimeouts;
import dev.decree.hook.clients.OkHttp;
import dev.decree.hook.clients.OkHttpRouting;
import dev.decree.hook.clients.ReactorRouting;
import dev.decree.hook.clients.Sockets;
import dev.decree.hook.clients.UrlConnections;
import dev.decree.hook.clients.VertxRouting;
import dev.decree.hook.command.CallSites;
import dev.decree.hook.command.Role;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.jdk.CollectionOrder;
import dev.decree.hook.jdk.Generators;
import dev.decree.hook.jdk.HashSetOrder;
import dev.decree.hook.jdk.MonotonicClock;
import dev.decree.hook.jdk.Rejections;
import dev.decree.hook.jdk.SecureGenerators;
import dev.decree.hook.jdk.SerializedSets;
import dev.decree.hook.jdk.Signatures;
import dev.decree.hook.jdk.Stages;
import dev.decree.hook.jdk.Tasks;
import dev.decree.hook.jdk.TemporaryFiles;
import dev.decree.hook.jdk.Timeouts;
import dev.decree.hook.jdk.Timers;
import dev.decree.hook.jdk.Tls;
import dev.decree.hook.jdk.Waits;
import dev.decree.hook.jdk.WallClock;
import dev.decree.hook.jdk.WorkQueues;
import dev.decree.hook.jdk.WrittenFiles;
import dev.decree.hook.libraries.BouncyCastle;
import dev.decree.hook.libraries.Caffeine;
import dev.decree.hook.libraries.Coroutines;
import dev.decree.hook.libraries.DroolsTimers;
import dev.decree.hook.libraries.EventLoops;
import dev.decree.hook.libraries.GuavaFutures;
import dev.decree.hook.libraries.GuavaRateLimiter;
import dev.decree.hook.libraries.H2;
import dev.decree.hook.libraries.HibernateIds;
import dev.decree.hook.libraries.HibernateSets;
import dev.decree.hook.libraries.HibernateValidator;
import dev.decree.hook.libraries.LangChain4j;
import dev.decree.hook.libraries.WebFlux;
import dev.decree.hook.libraries.sqlite.Sqlite;
import dev.decree.hook.servers.JdkServer;
import dev.decree.hook.servers.Jetty;
import dev.decree.hook.servers.Netty;
import dev.decree.hook.servers.Tomcat;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Everything that the hook changes in classes. */
final class Rules {
    private final Map<String, List<Rule>> bySimpleName = new HashMap<>();
    private final List<Edit> forEveryClass;
    private final List<Edit> forIntermediaries = new ArrayList<>();
    private final List<Edit> withRealNanoTime = new ArrayList<>();
    private final List<Edit> forApplication = new ArrayList<>();

    Rules() {
        Advice asInitializer = scoped(call(Scopes.class, "enterInitializer", CLASS_NAME));
        forEveryClass = List.of(new MethodEdit("<clinit>(..)", asInitializer));

        forIntermediaries.addAll(forEveryClass);
        forIntermediaries.add(WallClock.applicationEdit());
        forIntermediaries.addAll(Waits.applicationEdits());

        withRealNanoTime.addAll(forIntermediaries);
        withRealNanoTime.add(CallSites.applicationEdit());

        forApplication.addAll(withRealNanoTime);
        forApplication.add(MonotonicClock.applicationEdit());

        addJdkRules();
        addHttpRules();
        addLibraryRules();
    }

    private void addJdkRules() {
        add(WallClock.rules());
        add(MonotonicClock.rules());
        add(Waits.rules());
        add(Timeouts.rules());
        add(Generators.rules());
        add(SecureGenerators.rules());
        add(Signatures.rules());
        add(CollectionOrder.rules());
        add(HashSetOrder.rules());
        add(SerializedSets.rules());
        add(Tls.rules());
        add(Tasks.rules());
        add(Rejections.rules());
        add(Stages.rules());
        add(Timers.rules());
        add(WorkQueues.rules());
        add(TemporaryFiles.rules());
        add(WrittenFiles.rules());
    }

    private void addHttpRules() {
        add(JdkServer.rules());
        add(Tomcat.rules());
        add(Jetty.rules());
        add(Netty.rules());

        add(JdkClients.rules());
        add(OkHttp.rules());
        add(ApacheClients.rules());
        add(NettyClients.rules());

        add(JdkRouting.rules());
        add(JdkRedirects.rules());
        add(UrlConnections.rules());
        add(OkHttpRouting.rules());
        add(ApacheRouting.rules());
        add(ReactorRouting.rules());
        add(VertxRouting.rules());
        add(NettyTimeouts.rules());

        add(Sockets.rules());
        add(NettyConnections.rules());
        add(EntryPoints.rules());
    }

    private void addLibraryRules() {
        add(EventLoops.rules());
        add(Coroutines.rules());
        add(BouncyCastle.rules());
        add(Caffeine.rules());
        add(GuavaFutures.rules());
        add(GuavaRateLimiter.rules());
        add(WebFlux.rules());
        add(H2.rules());
        add(Sqlite.rules());
        add(HibernateIds.rules());
        add(HibernateSets.rules());
        add(HibernateValidator.rules());
        add(DroolsTimers.rules());
        add(LangChain4j.rules());
    }

    /** Returns the edits that a class gets besides its rules. It need not have anything to apply them to. */
    List<Edit> generalEdits(String className, boolean isInJdk) {
        if (isInJdk) {
            return forEveryClass;
        }
        return switch (Role.of(className)) {
            case INFRASTRUCTURE -> forEveryClass;
            case INTERMEDIARY -> forIntermediaries;
            case REACTIVE -> withRealNanoTime;
            case APPLICATION -> MonotonicClock.staysReal(className) ? withRealNanoTime : forApplication;
        };
    }

    /** Returns the rules for the class with this internal name. */
    List<Rule> forClass(String className) {
        List<Rule> candidates = bySimpleName.get(simpleName(className));
        if (candidates == null) {
            return List.of();
        }
        List<Rule> matching = new ArrayList<>();
        for (Rule rule : candidates) {
            if (rule.matches(className)) {
                matching.add(rule);
            }
        }
        return matching;
    }

    private void add(List<Rule> rules) {
        for (Rule rule : rules) {
            String name = simpleName(rule.className());
            bySimpleName.putIfAbsent(name, new ArrayList<>());
            bySimpleName.get(name).add(rule);
        }
    }

    private static String simpleName(String className) {
        return className.substring(className.lastIndexOf('/') + 1);
    }
}
