package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.assignField;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Call;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.lang.ref.WeakReference;
import java.util.List;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * Runs the timers of Drools' default clock on log time.
 *
 * <p>Drools expires the events of a {@code window:time} on real timers, so in a fast replay they would stay too long.
 * Here a session's due timers run when a command next uses that session. The result therefore does not depend on
 * overlapping commands for other sessions.
 */
public final class DroolsTimers {
    /** A scheduler's jobs refer to their timer service, which in turn keeps the scheduler alive. */
    private static final WeakIdentityMap<WeakReference<LogTimeScheduler>> SCHEDULERS = new WeakIdentityMap<>();

    private DroolsTimers() {}

    public static List<Rule> rules() {
        Call replace = call(DroolsTimers.class, "replaceScheduler", THIS, field("scheduler"));
        Advice runDueJobs = before(call(DroolsTimers.class, "runDueJobs", field("timerService")));
        return List.of(
                rule(
                        "org/drools/core/time/impl/JDKTimerService",
                        "<init>(int) | reset()",
                        assignField("scheduler", replace)),
                rule("org/drools/kiesession/session/StatefulKnowledgeSessionImpl", "startOperation(..)", runDueJobs),
                rule("org/drools/ruleunits/impl/sessions/RuleUnitExecutorImpl", "fireAllRules(..)", runDueJobs),
                // Drools 7.
                rule("org/drools/core/impl/StatefulKnowledgeSessionImpl", "startOperation(..)", runDueJobs));
    }

    public static Object replaceScheduler(Object timerService, Object original) {
        if (original instanceof LogTimeScheduler) {
            return original;
        }
        LogTimeScheduler scheduler = new LogTimeScheduler(((ThreadPoolExecutor) original).getCorePoolSize());
        SCHEDULERS.put(timerService, new WeakReference<>(scheduler));
        return scheduler;
    }

    /** The timer service is null until the session needs one. With a pseudo clock it has no scheduler. */
    public static void runDueJobs(Object timerService) {
        Scope scope = Scopes.current();
        WeakReference<LogTimeScheduler> reference = scope == null ? null : SCHEDULERS.get(timerService);
        LogTimeScheduler scheduler = reference == null ? null : reference.get();
        if (scheduler != null) {
            scheduler.runDueJobs(scope);
        }
    }
}
