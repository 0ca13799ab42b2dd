package dev.decree.hook.support;

import java.util.Collection;
import java.util.List;

/** Tells on whose behalf the running code works. Names match anywhere in a class's name, so shaded copies count. */
public final class CallStack {
    /** Only the parts that send data. A tracer's interceptors are also on the stack of the application's own calls. */
    private static final List<String> EXPORTERS = List.of(
            "ch.qos.logback.core.AppenderBase",
            "ch.qos.logback.core.UnsynchronizedAppenderBase",
            "co.elastic.apm.agent.report.",
            "com.newrelic.agent.transport.",
            "datadog.communication.",
            "datadog.trace.common.writer.",
            "io.micrometer.core.ipc.",
            "io.micrometer.registry.",
            "io.opentelemetry.exporter.",
            "io.opentelemetry.sdk.",
            "io.prometheus.client.exporter.PushGateway",
            "io.prometheus.metrics.exporter.pushgateway.",
            "io.sentry.transport.",
            "java.util.logging.SocketHandler",
            "org.apache.logging.log4j.core.appender.",
            "zipkin2.reporter.");

    private static final List<String> LOGGERS = List.of(
            "ch.qos.logback.",
            "java.util.logging.",
            "org.apache.juli.",
            "org.apache.log4j.",
            "org.apache.logging.log4j.",
            "org.jboss.logmanager.",
            "org.slf4j.",
            "org.tinylog.");

    private CallStack() {}

    /** Returns whether a library is sending traces, metrics or logs. */
    public static boolean isTelemetry() {
        return includes(EXPORTERS);
    }

    /** Returns whether a logging library is running. */
    public static boolean isLogging() {
        return includes(LOGGERS);
    }

    /** Returns whether a class on the stack has one of these names or packages. */
    public static boolean includes(Collection<String> names) {
        return StackWalker.getInstance().walk(frames -> frames.anyMatch(frame -> matches(frame.getClassName(), names)));
    }

    /** Does the same for names of the form {@code CLASS.METHOD}, or parts of those. */
    public static boolean includesMethod(Collection<String> names) {
        return StackWalker.getInstance()
                .walk(frames ->
                        frames.anyMatch(frame -> matches(frame.getClassName() + "." + frame.getMethodName(), names)));
    }

    /** Returns the name of the nearest class on the stack that has none of these names or packages, or "". */
    public static String nearestExcept(Collection<String> names) {
        return StackWalker.getInstance()
                .walk(frames -> frames.map(StackWalker.StackFrame::getClassName)
                        .filter(name -> !matches(name, names))
                        .findFirst())
                .orElse("");
    }

    private static boolean matches(String className, Collection<String> names) {
        for (String name : names) {
            if (className.contains(name)) {
                return true;
            }
        }
        return false;
    }
}
