package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.MonotonicTime;
import java.util.List;

/**
 * Decides which classes get {@link MonotonicTime} from {@code System.nanoTime}: the application's own, and libraries
 * such as caches. The JDK, servers, event loops and the libraries listed here keep the real clock.
 */
public final class MonotonicClock {
    /** These get a command's wall clock and randomness, but time their locks, timers and connections themselves. */
    private static final List<String> REAL_PACKAGES = List.of(
            // Embedded databases.
            "org/apache/derby/",
            "org/h2/",
            "org/hsqldb/",
            // Network clients.
            "com/amazonaws/",
            "com/datastax/",
            "com/microsoft/sqlserver/",
            "com/mongodb/",
            "com/rabbitmq/",
            "io/nats/",
            "io/r2dbc/",
            "oracle/",
            "org/apache/pulsar/",
            "org/mariadb/",
            "org/redisson/",
            "software/amazon/",
            // Event loops and queues.
            "akka/",
            "com/lmax/disruptor/",
            "org/apache/pekko/",
            "org/jctools/",
            "org/xnio/",
            // Created at start-up, this limiter would refuse every replayed command, whose time is earlier.
            "io/github/resilience4j/ratelimiter/");

    private MonotonicClock() {}

    public static Edit applicationEdit() {
        return Redirect.staticMethod("java/lang/System", "nanoTime", MonotonicTime.class, "nanoTime");
    }

    /** Returns whether a class keeps the real clock although it has the role of the application. */
    public static boolean staysReal(String className) {
        for (String prefix : REAL_PACKAGES) {
            if (className.startsWith(prefix)) {
                return true;
            }
        }
        return false;
    }

    /** Kotlin's {@code measureTime} and {@code TimeSource.Monotonic} read the clock for the application. */
    public static List<Rule> rules() {
        return List.of(
                rule("kotlin/time/MonotonicTimeSource", applicationEdit()).optional());
    }
}
