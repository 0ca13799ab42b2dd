package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.Date;
import java.util.List;
import java.util.TimerTask;
import java.util.concurrent.TimeUnit;

/**
 * Runs each task of a {@code Timer} for the request that scheduled it, whichever one started the timer's thread. As in
 * an executor, a periodic task belongs to no command.
 */
public final class Timers {
    private static final String TIMER = "java/util/Timer";

    private static final WeakIdentityMap<Scope> SCOPES = new WeakIdentityMap<>();
    /** The tasks of commands before generator 5, which have the values of the timer's thread. */
    private static final WeakIdentityMap<Boolean> UNBOUND = new WeakIdentityMap<>();

    private Timers() {}

    public static List<Rule> rules() {
        return List.of(
                rule(TIMER, "schedule(TimerTask, long)", before(call(Timers.class, "bind", argument(0), argument(1)))),
                rule(
                        TIMER,
                        "schedule(TimerTask, Date)",
                        before(call(Timers.class, "bindAt", argument(0), argument(1)))),
                rule(
                        TIMER,
                        "schedule(..) | scheduleAtFixedRate(..)",
                        before(call(Timers.class, "markUnbound", argument(0)))),
                rule(
                        "java/util/TimerThread",
                        Redirect.instanceMethod("java/util/TimerTask", "run", Timers.class, "run")));
    }

    public static void bind(TimerTask task, long delayMillis) {
        Scope scope = task != null && Scopes.has(Capability.LIBRARY_TASKS) ? Tasks.capture("timer") : null;
        if (scope != null) {
            SCOPES.getOrPut(task, scope.delayedBy(TimeUnit.MILLISECONDS.toNanos(delayMillis)));
        }
    }

    public static void bindAt(TimerTask task, Date time) {
        Scope scope = Scopes.current();
        if (scope != null && time != null) {
            bind(task, time.getTime() - scope.clock().peek());
        }
    }

    public static void markUnbound(TimerTask task) {
        if (task != null && Scopes.current() != null && !Scopes.has(Capability.LIBRARY_TASKS)) {
            UNBOUND.put(task, true);
        }
    }

    public static void run(TimerTask task) {
        if (UNBOUND.get(task) == null) {
            Scoped.run(SCOPES.remove(task), task);
        } else {
            task.run();
        }
    }
}
