package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Role;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.CallStack;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.ArrayList;
import java.util.List;

/**
 * Gives a thread that waits on a blocking queue the mark of the request that has queued each job, from generator 8 on.
 * Otherwise it would keep the mark of the command that has started it. Executors have {@link Tasks} instead.
 */
public final class WorkQueues {
    private static final List<String> QUEUE_FRAMES = List.of(
            "dev.decree.hook.",
            "java.util.concurrent.ArrayBlockingQueue",
            "java.util.concurrent.Linked",
            "java.util.concurrent.SynchronousQueue");

    private static final WeakIdentityMap<Scope> SENDERS = new WeakIdentityMap<>();

    private WorkQueues() {}

    public static List<Rule> rules() {
        Advice send = before(call(WorkQueues.class, "send", argument(0)));
        Advice receive = replaceResult(call(WorkQueues.class, "receive"));
        List<Rule> rules = new ArrayList<>();
        for (String queue : Rejections.QUEUES) {
            String name = Rejections.CONCURRENT.concat(queue);
            rules.add(rule(name, "add(Object) | offer(..) | put(Object)", send));
            rules.add(rule(name, "take() | poll(long, TimeUnit)", receive));
        }
        return rules;
    }

    public static void send(Object job) {
        if (job != null) {
            Scope scope = Scopes.marked();
            SENDERS.put(job, scope != null && scope.command().marksLateWork() ? scope : null);
        }
    }

    public static Object receive(Object job) {
        if (job != null) {
            Scope sender = SENDERS.remove(job);
            if (Scopes.needsMark(sender) && isCalledByApplication()) {
                Scopes.takeMark(sender);
            }
        }
        return job;
    }

    private static boolean isCalledByApplication() {
        return Role.of(CallStack.nearestExcept(QUEUE_FRAMES).replace('.', '/')) == Role.APPLICATION;
    }
}
