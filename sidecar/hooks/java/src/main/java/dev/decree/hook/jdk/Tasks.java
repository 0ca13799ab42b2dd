package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Role;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/**
 * Follows a command into threads and the JDK's executors.
 *
 * <p>Each task gets a fork of its parent's scope, so that values do not depend on which task runs first. A fork is
 * named after the method that starts the task. Work that only some replicas do therefore shifts nothing else.
 */
public final class Tasks {
    /** Replaces a method's first argument, a {@code Runnable}, with one that runs in the command. */
    public static final Advice BIND_RUNNABLE = replaceArgument(0, call(Tasks.class, "bindRunnable", argument(0)));
    /** Does the same for a {@code Callable}. */
    public static final Advice BIND_CALLABLE = replaceArgument(0, call(Tasks.class, "bindCallable", argument(0)));
    /** Makes the tasks that {@code schedule(task, delay, unit)} binds start at a later time. */
    public static final Advice DELAYED = scoped(call(Tasks.class, "enterDelayed", argument(1), argument(2)));

    /**
     * Records the scope of a method's first argument without wrapping it, for executors that compare, cast or remove
     * their tasks. {@link #RUN_SUBMITTED} completes it.
     */
    public static final Advice SUBMIT = before(call(Tasks.class, "submit", argument(0)));
    /** Makes a class run each {@code Runnable} in the scope in which it was submitted. */
    public static final Edit RUN_SUBMITTED =
            Redirect.instanceMethod("java/lang/Runnable", "run", Tasks.class, "runSubmitted");

    private static final String POOL = "java/util/concurrent/ThreadPoolExecutor";
    private static final String SCHEDULED_POOL = "java/util/concurrent/ScheduledThreadPoolExecutor";
    private static final String FUTURE_TASK = "java/util/concurrent/FutureTask";
    private static final String FORK_JOIN_TASK = "java/util/concurrent/ForkJoinTask";

    /** One object can be submitted several times. It does not matter which of its runs gets which scope. */
    private static final WeakIdentityMap<Queue<Scope>> SUBMITTED = new WeakIdentityMap<>();

    private static final WeakIdentityMap<Scope> FORK_JOIN_SCOPES = new WeakIdentityMap<>();

    private Tasks() {}

    public static List<Rule> rules() {
        Advice startThread = before(call(Tasks.class, "startThread", THIS));
        return List.of(
                rule("java/lang/Thread", "start(..)", startThread),
                rule("java/lang/VirtualThread", "start(ThreadContainer)", startThread),
                rule(POOL, "execute(Runnable)", SUBMIT),
                rule(POOL, RUN_SUBMITTED),
                rule(POOL, "addWorker(..)", SUSPENDED),
                rule(FUTURE_TASK, "<init>(Runnable, Object)", BIND_RUNNABLE),
                rule(FUTURE_TASK, "<init>(Callable)", BIND_CALLABLE),
                rule(SCHEDULED_POOL, "schedule(..)", DELAYED),
                rule(
                        SCHEDULED_POOL,
                        "scheduleAtFixedRate(..) | scheduleWithFixedDelay(..)",
                        replaceArgument(0, call(Tasks.class, "markPeriodic", argument(0))),
                        SUSPENDED),
                rule(FORK_JOIN_TASK, "<init>()", after(call(Tasks.class, "createForkJoinTask", THIS))),
                rule(FORK_JOIN_TASK, "doExec()", scoped(call(Tasks.class, "enterForkJoinTask", THIS))),
                rule(FORK_JOIN_TASK + "$AdaptedRunnable", "<init>(..)", BIND_RUNNABLE),
                rule(FORK_JOIN_TASK + "$AdaptedRunnableAction", "<init>(..)", BIND_RUNNABLE),
                rule(FORK_JOIN_TASK + "$AdaptedInterruptibleRunnable", "<init>(..)", BIND_RUNNABLE),
                rule(FORK_JOIN_TASK + "$RunnableExecuteAction", "<init>(..)", BIND_RUNNABLE),
                rule(FORK_JOIN_TASK + "$AdaptedCallable", "<init>(..)", BIND_CALLABLE),
                rule(FORK_JOIN_TASK + "$AdaptedInterruptibleCallable", "<init>(..)", BIND_CALLABLE));
    }

    /** Returns the scope for work that the calling code hands over, or null outside a command. */
    public static Scope capture(String kind) {
        Scope scope = Scopes.marked();
        return scope == null ? null : capture(scope, kind, Caller.find());
    }

    static Scope capture(Scope scope, String kind, Caller caller) {
        return caller.role() == Role.APPLICATION ? scope.fork(kind + "/" + caller.name()) : scope.continuation();
    }

    /** Returns the scope for a periodic task, which has the mark but no values. It is null before generator 8. */
    public static Scope capturePeriodic() {
        Scope scope = Scopes.marked();
        return scope == null || !scope.command().marksLateWork()
                ? null
                : scope.fork("periodic").withoutValues();
    }

    /** Does the same, unless a pool or a client is scheduling its own housekeeping. */
    static Scope capturePeriodicOfApplication() {
        return Scopes.marked() == null || Caller.find().isInfrastructure() ? null : capturePeriodic();
    }

    public static Runnable markPeriodic(Runnable task) {
        return Scoped.runnable(capturePeriodicOfApplication(), task);
    }

    public static void startThread(Thread thread) {
        Scope scope = Scopes.marked();
        if (scope == null || isPoolThread(thread)) {
            return;
        }
        Caller caller = Caller.find();
        if (!caller.isInfrastructure()) {
            Scopes.startIn(thread, capture(scope, "thread", caller));
        }
    }

    /** A pool starts a thread for whichever task finds none idle. */
    private static boolean isPoolThread(Thread thread) {
        return thread instanceof ForkJoinWorkerThread
                || thread.getClass().getName().startsWith("java.util.concurrent.");
    }

    public static Runnable bindRunnable(Runnable task) {
        return Scopes.marked() == null || resumesVirtualThread(task) ? task : Scoped.runnable(capture("task"), task);
    }

    /** The scheduler submits such a task each time that a virtual thread wakes up. The thread has its own scope. */
    private static boolean resumesVirtualThread(Runnable task) {
        return task != null && task.getClass().getName().startsWith("java.lang.VirtualThread");
    }

    public static <T> Callable<T> bindCallable(Callable<T> task) {
        return Scoped.callable(capture("task"), task);
    }

    public static void enterDelayed(long delay, TimeUnit unit) {
        Scope scope = Scopes.marked();
        Scopes.enter(scope == null || unit == null ? scope : scope.delayedBy(unit.toNanos(delay)));
    }

    public static void submit(Runnable task) {
        // A `FutureTask` was bound when it was created.
        if (task == null || task instanceof FutureTask || Rejections.restoreScope(task)) {
            return;
        }
        Scope scope = capture("task");
        if (scope != null) {
            addSubmitted(task, scope);
        }
    }

    static void addSubmitted(Runnable task, Scope scope) {
        SUBMITTED.getOrPut(task, new ConcurrentLinkedQueue<>()).add(scope);
    }

    public static void runSubmitted(Runnable task) {
        Scoped.run(takeSubmitted(task), task);
    }

    static Scope takeSubmitted(Runnable task) {
        Queue<Scope> scopes = SUBMITTED.get(task);
        return scopes == null ? null : scopes.poll();
    }

    public static void createForkJoinTask(ForkJoinTask<?> task) {
        if (Scopes.marked() != null && !wrapsBoundFunction(task)) {
            FORK_JOIN_SCOPES.put(task, capture("task"));
        }
    }

    private static boolean wrapsBoundFunction(ForkJoinTask<?> task) {
        String name = task.getClass().getName();
        return task instanceof CompletableFuture.AsynchronousCompletionTask
                || name.startsWith("java.util.concurrent.ForkJoinTask$Adapted")
                || name.equals("java.util.concurrent.ForkJoinTask$RunnableExecuteAction");
    }

    /** A thread that joins one task may run any other meanwhile, so a read's task must leave the command. */
    public static void enterForkJoinTask(ForkJoinTask<?> task) {
        Scopes.resume(FORK_JOIN_SCOPES.remove(task));
    }
}
