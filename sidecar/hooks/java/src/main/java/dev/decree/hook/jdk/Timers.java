package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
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
 * an executor, a periodic task has no command's values, and from generator 8 on only its mark.
 */
public final class Timers {
    private static final String TIMER = "java/util/Timer";

    private static final WeakIdentityMap<Scope> SCOPES = new WeakIdentityMap<>();
    private static final WeakIdentityMap<Scope> PERIODIC = new WeakIdentityMap<>();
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
                        "schedule(TimerTask, long, long) | schedule(TimerTask, Date, long) | scheduleAtFixedRate(..)",
                        before(call(Timers.class, "markPeriodic", argument(0)))),
                rule(
                        TIMER,
                        "schedule(..) | scheduleAtFixedRate(..)",
                        before(call(Timers.class, "markUnbound", argument(0)))),
                rule(
                        "java/util/TimerThread",
                        Redirect.instanceMethod("java/util/TimerTask", "run", Timers.class, "run")));
    }

    public static void bind(TimerTask task, long delayMillis) {
        Scope scope = Scopes.marked();
        if (task != null && scope != null && scope.command().has(Capability.LIBRARY_TASKS)) {
            SCOPES.getOrPut(
                    task,
                    Tasks.capture(scope, "timer", Caller.find()).delayedBy(TimeUnit.MILLISECONDS.toNanos(delayMillis)));
        }
    }

    public static void bindAt(TimerTask task, Date time) {
        Scope scope = Scopes.marked();
        if (scope != null && time != null) {
            bind(task, time.getTime() - scope.clock().peek());
        }
    }

    public static void markPeriodic(TimerTask task) {
        Scope scope = task == null ? null : Tasks.capturePeriodicOfApplication();
        if (scope != null) {
            PERIODIC.getOrPut(task, scope);
        }
    }

    public static void markUnbound(TimerTask task) {
        if (task != null && Scopes.current() != null && !Scopes.has(Capability.LIBRARY_TASKS)) {
            UNBOUND.put(task, true);
        }
    }

    public static void run(TimerTask task) {
        if (UNBOUND.get(task) == null) {
            Scope once = SCOPES.remove(task);
            Scoped.run(once == null ? PERIODIC.get(task) : once, task);
        } else {
            task.run();
        }
    }
}
