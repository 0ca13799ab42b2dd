package dev.decree.hook.command;

import java.util.List;

/** What a class gets when it reads the clock, draws a random value or starts a task during a command. */
public enum Role {
    /** Gets the command's values. Each of its tasks has a fork of them. */
    APPLICATION,
    /** Only acts for its caller, as {@code UUID} and executors do. The caller's role applies. */
    INTERMEDIARY,
    /** Gets the command's values, and its tasks continue the same streams. Their number depends on races. */
    REACTIVE,
    /** Gets the real clock and real randomness. Its tasks continue the same streams, and its threads have none. */
    INFRASTRUCTURE;

    private record Group(Role role, List<String> prefixes) {
        Group(Role role, String... prefixes) {
            this(role, List.of(prefixes));
        }
    }

    /** Libraries that others often include under another package, as WireMock does with Jetty. */
    private static final List<String> OFTEN_SHADED =
            List.of("/org/eclipse/jetty/", "/io/netty/", "/okhttp3/", "/okio/", "/org/apache/h", "/io/opentelemetry/");

    /** The first group with a prefix of the class's name applies. */
    private static final List<Group> GROUPS = List.of(
            // Servers generate these values for the application.
            new Group(
                    APPLICATION,
                    "org/apache/catalina/util/SessionIdGenerator",
                    "org/apache/catalina/filters/",
                    "org/eclipse/jetty/server/session/DefaultSessionIdManager",
                    "org/eclipse/jetty/session/DefaultSessionIdManager"),
            // The JDK's generators, clocks, collections and executors.
            new Group(
                    INTERMEDIARY,
                    "dev/decree/hook/",
                    "java/lang/",
                    "java/math/",
                    "java/security/SecureRandom",
                    "java/text/",
                    "java/time/",
                    "java/util/",
                    "jdk/internal/random/",
                    "jdk/internal/util/random/",
                    "jdk/random/",
                    "sun/util/"),
            // Libraries that wrap those, and interpreters that switch to generated code after a while.
            new Group(
                    INTERMEDIARY,
                    "com/google/common/util/concurrent/",
                    "io/micrometer/context/",
                    "io/micrometer/core/instrument/internal/Timed",
                    "io/opentelemetry/context/",
                    "io/smallrye/context/",
                    "kotlin/",
                    "org/apache/commons/lang3/Random",
                    "org/jboss/threads/",
                    "org/mvel2/",
                    "ASMAccessorImpl",
                    "org/springframework/core/task/",
                    "org/springframework/scheduling/concurrent/",
                    "org/springframework/util/concurrent/",
                    "scala/util/Random"),
            // The JDK's networking, TLS and temporary files.
            new Group(
                    INFRASTRUCTURE,
                    "java/io/",
                    "java/net/",
                    "java/nio/",
                    "jdk/internal/",
                    "sun/net/",
                    "sun/nio/",
                    "sun/security/ssl/"),
            // Servers and clients.
            new Group(
                    INFRASTRUCTURE,
                    "com/mysql/",
                    "io/grpc/",
                    "io/lettuce/",
                    "io/netty/",
                    "io/vertx/core/",
                    "okhttp3/",
                    "okio/",
                    "org/apache/catalina/",
                    "org/apache/coyote/",
                    "org/apache/hc/",
                    "org/apache/http/",
                    "org/apache/kafka/",
                    "org/apache/tomcat/",
                    "org/eclipse/jetty/",
                    "org/postgresql/",
                    "reactor/netty/",
                    "redis/clients/"),
            // Pools.
            new Group(
                    INFRASTRUCTURE,
                    "com/mchange/",
                    "com/zaxxer/hikari/",
                    "io/agroal/",
                    "org/apache/commons/dbcp2/",
                    "org/apache/commons/pool2/",
                    "reactor/pool/"),
            // Tracers and metrics.
            new Group(
                    INFRASTRUCTURE,
                    "brave/",
                    "co/elastic/apm/",
                    "com/datadog/",
                    "com/newrelic/",
                    "datadog/",
                    "io/micrometer/",
                    "io/opentelemetry/",
                    "io/prometheus/",
                    "io/sentry/"),
            new Group(
                    REACTIVE,
                    "io/quarkus/",
                    "io/reactivex/",
                    "io/smallrye/mutiny/",
                    "io/vertx/",
                    "kotlinx/coroutines/",
                    "org/jboss/resteasy/reactive/",
                    "reactor/"));

    /** Returns the role of the class with this internal name. */
    public static Role of(String className) {
        int start = unshadedStart(className);
        for (Group group : GROUPS) {
            for (String prefix : group.prefixes()) {
                if (className.startsWith(prefix, start)) {
                    return group.role();
                }
            }
        }
        return APPLICATION;
    }

    private static int unshadedStart(String className) {
        for (String library : OFTEN_SHADED) {
            int index = className.indexOf(library);
            if (index >= 0) {
                return index + 1;
            }
        }
        return 0;
    }
}
