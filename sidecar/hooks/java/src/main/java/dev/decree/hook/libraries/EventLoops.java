package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.optionalRule;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.jdk.Tasks;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;

/** Follows a command through Netty's event loops, Vert.x's futures and workers, and the worker pool of Quarkus. */
public final class EventLoops {
    private static final String EVENT_LOOP = "io/netty/util/concurrent/SingleThreadEventExecutor";
    private static final String SCHEDULER = "io/netty/util/concurrent/AbstractScheduledEventExecutor";
    private static final String TASK_QUEUE = "io/vertx/core/impl/TaskQueue";
    private static final String FUTURE_BASE = "io/vertx/core/impl/future/FutureBase";

    /** Vert.x combines several listeners of one future in such an object. */
    private static final InstanceOf LISTENER_ARRAY =
            new InstanceOf("io.vertx.core.impl.future.FutureImpl$ListenerArray");

    private static final WeakIdentityMap<Scope> LISTENERS = new WeakIdentityMap<>();

    private EventLoops() {}

    public static List<Rule> rules() {
        Advice continued = replaceArgument(0, call(EventLoops.class, "bindContinuation", argument(0)));
        Advice addToCompleted = before(call(EventLoops.class, "addListenerToCompleted", argument(0)));
        return List.of(
                rule(EVENT_LOOP, "execute(Runnable, boolean)", continued),
                rule(EVENT_LOOP, "doStartThread()", SUSPENDED),
                rule(SCHEDULER, "schedule(Runnable, long, TimeUnit)", Tasks.DELAYED, continued),
                rule(
                        SCHEDULER,
                        "scheduleAtFixedRate(..) | scheduleWithFixedDelay(..)",
                        replaceArgument(0, call(EventLoops.class, "markPeriodic", argument(0)))),
                rule("org/jboss/threads/EnhancedQueueExecutor", "execute(Runnable)", Tasks.BIND_RUNNABLE),
                // A worker that a command has started also runs the tasks of reads.
                optionalRule("org/jboss/threads/EnhancedQueueExecutor$ThreadBody", "run()", SUSPENDED),
                rule(TASK_QUEUE, "execute(..)", Tasks.SUBMIT),
                rule(TASK_QUEUE, Tasks.RUN_SUBMITTED),
                rule(
                        "io/vertx/core/impl/future/FutureImpl",
                        "addListener(..)",
                        before(call(EventLoops.class, "addListener", argument(0)))),
                optionalRule("io/vertx/core/impl/future/SucceededFuture", "addListener(..)", addToCompleted),
                optionalRule("io/vertx/core/impl/future/FailedFuture", "addListener(..)", addToCompleted),
                // The first is for Vert.x 4, and the second for 5.
                rule(
                                FUTURE_BASE,
                                "emitSuccess(Object, Listener) | emitFailure(Throwable, Listener)",
                                scoped(call(EventLoops.class, "enterListener", argument(1))))
                        .optional(),
                rule(
                                FUTURE_BASE,
                                "emitResult(Object, Throwable, Completable)",
                                scoped(call(EventLoops.class, "enterListener", argument(2))))
                        .optional());
    }

    public static Runnable bindContinuation(Runnable task) {
        return Scoped.runnable(Scopes.continuation(), task);
    }

    /** Vert.x's periodic timers are among these. */
    public static Runnable markPeriodic(Runnable task) {
        return Scoped.runnable(Tasks.capturePeriodic(), task);
    }

    public static void addListener(Object listener) {
        LISTENERS.put(listener, Scopes.continuation());
    }

    public static void addListenerToCompleted(Object listener) {
        if (Scopes.hasMark(Capability.COMPLETED_FUTURES)) {
            addListener(listener);
        }
    }

    /** A listener runs in the command that added it. Another one may complete the future, by releasing a connection. */
    public static void enterListener(Object listener) {
        Scopes.enter(LISTENER_ARRAY.matches(listener) ? Scopes.marked() : LISTENERS.remove(listener));
    }
}
