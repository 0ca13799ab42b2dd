package dev.decree.hook.jdk;

import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Role;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.concurrent.atomic.AtomicLong;

/**
 * A later command may complete a future, as an approval does. From generator 5 on, the stages that follow then have
 * that command's time.
 */
public final class CompletionTimes {
    /** The log time of the latest command that has completed a future. Its stages share the object. */
    private static final WeakIdentityMap<AtomicLong> TIMES = new WeakIdentityMap<>();

    private CompletionTimes() {}

    /** Returns the scope for a function that waits for {@code source}. The given one may be null. */
    public static Scope follow(Object source, Scope scope) {
        if (scope == null || !scope.command().has(Capability.COMPLETION_TIMES)) {
            return scope;
        }
        return scope.notBefore(TIMES.getOrPut(source, new AtomicLong())::get);
    }

    /** Makes a new stage share its source's time, and returns it. */
    public static Object link(Object stage, Object source) {
        AtomicLong time = TIMES.get(source);
        if (time != null && stage != null) {
            TIMES.getOrPut(stage, time);
        }
        return stage;
    }

    public static void completeUnlessDone(Object future, Object earlierResult) {
        if (earlierResult == null) {
            complete(future);
        }
    }

    /** A pool completes a future for whichever command returns a connection, so only the application counts. */
    public static void complete(Object future) {
        Scope scope = Scopes.currentWith(Capability.COMPLETION_TIMES);
        AtomicLong time = scope == null ? null : TIMES.get(future);
        if (time != null && Caller.find().role() == Role.APPLICATION) {
            time.accumulateAndGet(scope.command().logTime(), Math::max);
        }
    }
}
