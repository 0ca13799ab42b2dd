package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.around;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.util.ArrayList;
import java.util.List;

/**
 * Keeps a task's scope when a full {@code ThreadPoolExecutor} rejects it, which happens in only some replicas.
 *
 * <p>The pool's handler runs in that scope, because it may run the task itself. From generator 5 on, it may also put
 * the task in a queue or submit it again.
 */
public final class Rejections {
    static final String CONCURRENT = "java/util/concurrent/";
    static final List<String> QUEUES = List.of(
            "ArrayBlockingQueue",
            "LinkedBlockingDeque",
            "LinkedBlockingQueue",
            "LinkedTransferQueue",
            "SynchronousQueue");

    /** A running call of a handler. */
    private static final class Rejection {
        private final Rejection parent;
        private final Runnable task;
        /** The task's scope, unaffected by the handler's waits. It is null once the task has it back. */
        private Scope scope;

        Rejection(Rejection parent, Runnable task, Scope scope) {
            this.parent = parent;
            this.task = task;
            this.scope = scope;
        }
    }

    private static final ThreadLocal<Rejection> CURRENT = new ThreadLocal<>();

    private Rejections() {}

    public static List<Rule> rules() {
        Advice inHandler = around(call(Rejections.class, "enter", argument(0)), call(Rejections.class, "exit"));
        List<Rule> rules =
                new ArrayList<>(List.of(rule(CONCURRENT + "ThreadPoolExecutor", "reject(Runnable)", inHandler)));
        Advice restore = before(call(Rejections.class, "enqueue", argument(0)));
        for (String queue : QUEUES) {
            rules.add(rule(CONCURRENT.concat(queue), "add(Object) | offer(..) | put(Object)", restore));
        }
        return rules;
    }

    public static void enter(Runnable task) {
        Scope scope = Tasks.takeSubmitted(task);
        boolean isKept = scope != null && scope.command().has(Capability.LIBRARY_TASKS);
        CURRENT.set(new Rejection(CURRENT.get(), task, isKept ? scope.continuation() : null));
        Scopes.resume(scope);
    }

    public static void exit() {
        Scopes.exit();
        CURRENT.set(CURRENT.get().parent);
    }

    public static void enqueue(Object element) {
        if (element instanceof Runnable task) {
            restoreScope(task);
        }
    }

    /** Gives a task its scope back if its handler is running, and returns whether it did. */
    static boolean restoreScope(Runnable task) {
        Rejection rejection = CURRENT.get();
        if (rejection == null || rejection.task != task || rejection.scope == null) {
            return false;
        }
        Tasks.addSubmitted(task, rejection.scope);
        rejection.scope = null;
        return true;
    }
}
