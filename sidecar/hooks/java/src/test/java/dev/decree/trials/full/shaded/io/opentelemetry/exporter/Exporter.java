package dev.decree.trials.full.shaded.io.opentelemetry.exporter;

import java.util.concurrent.Callable;

/** Stands for a shaded copy of OpenTelemetry's exporter, which the hook knows by its package. */
public final class Exporter {
    private Exporter() {}

    public static Object export(Callable<?> send) throws Exception {
        return send.call();
    }
}
