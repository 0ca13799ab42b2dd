package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.optionalRule;
import static dev.decree.hook.command.Scopes.SUSPENDED_FOR_LIBRARY_TASKS;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.jdk.CompletionTimes;
import dev.decree.hook.jdk.Tasks;
import java.util.List;

/**
 * Follows a command into the listeners of Guava's futures, from generator 5 on.
 *
 * <p>Like a {@code CompletableFuture}'s stage, a listener runs in the thread that adds it or in the one that completes
 * the future. It therefore gets its scope when it is added.
 */
public final class GuavaFutures {
    private static final String PACKAGE = "com/google/common/util/concurrent/";

    private GuavaFutures() {}

    public static List<Rule> rules() {
        Advice bindListener = replaceArgument(0, call(GuavaFutures.class, "bindListener", THIS, argument(0)));
        Advice bindCombiner = replaceArgument(3, call(GuavaFutures.class, "bindCombiner", argument(3)));
        String execute = "executeListener(Runnable, Executor)";
        return List.of(
                optionalRule(PACKAGE + "AbstractFuture", "addListener(Runnable, Executor)", bindListener),
                optionalRule(PACKAGE + "AbstractFuture", execute, SUSPENDED_FOR_LIBRARY_TASKS),
                optionalRule(
                        PACKAGE + "AbstractFuture",
                        "complete(AbstractFuture) | complete(AbstractFuture, boolean)",
                        before(call(CompletionTimes.class, "complete", argument(0)))),
                optionalRule(
                        PACKAGE + "ExecutionList", "execute()", before(call(CompletionTimes.class, "complete", THIS))),
                optionalRule(PACKAGE + "ExecutionList", "add(Runnable, Executor)", bindListener),
                optionalRule(PACKAGE + "ExecutionList", execute, SUSPENDED_FOR_LIBRARY_TASKS),
                // The function of `whenAllComplete` runs in the listener of whichever future is the last.
                optionalRule(
                        PACKAGE + "CombinedFuture",
                        "<init>(ImmutableCollection, boolean, Executor, Callable)"
                                + " | <init>(ImmutableCollection, boolean, Executor, AsyncCallable)",
                        bindCombiner),
                optionalRule(
                        PACKAGE + "CombinedFuture$CombinedFutureInterruptibleTask",
                        "execute()",
                        SUSPENDED_FOR_LIBRARY_TASKS));
    }

    /** Guava adds some listeners only to an unfinished future. Each class of listener therefore has its own forks. */
    public static Runnable bindListener(Object source, Runnable listener) {
        if (listener == null || !Scopes.hasMark(Capability.LIBRARY_TASKS) || isDelegation(listener)) {
            return listener;
        }
        Scope scope = CompletionTimes.follow(source, Tasks.capture("listener/" + Caller.nameOf(listener.getClass())));
        // The listener of `transform` is also the future that it returns.
        CompletionTimes.link(listener, source);
        return Scoped.runnable(scope, listener);
    }

    /** Guava recognizes these by their class, to complete a long chain of futures without recursion. */
    private static boolean isDelegation(Runnable listener) {
        String name = listener.getClass().getName();
        return name.endsWith("AbstractFuture$DelegatingToFuture") || name.endsWith("AbstractFuture$SetFuture");
    }

    public static Object bindCombiner(Object function) {
        return Scopes.hasMark(Capability.LIBRARY_TASKS) ? Scoped.proxy(Tasks.capture("combiner"), function) : function;
    }
}
