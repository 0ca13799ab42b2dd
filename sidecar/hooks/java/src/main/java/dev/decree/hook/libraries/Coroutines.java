package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.optionalRule;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.InstanceOf;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.List;
import java.util.concurrent.TimeUnit;

/**
 * Runs a Kotlin coroutine for the request that started it, from generator 5 on.
 *
 * <p>Another request may have started the dispatcher's thread, or may resume the coroutine by releasing a mutex. Each
 * call of a suspending function has a continuation object, so the hook records the scope when that is created.
 */
public final class Coroutines {
    private static final String LANGUAGE = "kotlin/coroutines/jvm/internal/";
    private static final String LIBRARY = "kotlinx/coroutines/";

    /** The body of a {@code sequence}, which works for whoever iterates over it. */
    private static final InstanceOf RESTRICTED =
            new InstanceOf("kotlin.coroutines.jvm.internal.RestrictedContinuationImpl");

    private static final InstanceOf BLOCKING = new InstanceOf("kotlinx.coroutines.BlockingCoroutine");

    private record Delay(long start, long nanos) {}

    private static final WeakIdentityMap<Scope> SCOPES = new WeakIdentityMap<>();
    private static final WeakIdentityMap<Delay> DELAYS = new WeakIdentityMap<>();

    private Coroutines() {}

    public static List<Rule> rules() {
        // A dispatcher's loop serves all requests, and how long it waits depends on real time.
        Advice dispatcher = Scopes.SUSPENDED_FOR_LIBRARY_TASKS;
        return List.of(
                optionalRule(
                        LANGUAGE + "ContinuationImpl",
                        "<init>(Continuation, CoroutineContext)",
                        after(call(Coroutines.class, "bind", THIS))),
                optionalRule(
                        LANGUAGE + "BaseContinuationImpl",
                        "resumeWith(Object)",
                        scoped(call(Coroutines.class, "enterContinuation", THIS))),
                optionalRule(
                        LIBRARY + "AbstractCoroutine",
                        "start(CoroutineStart, Object, Function2)",
                        scoped(call(Coroutines.class, "enterNew", THIS, argument(2)))),
                optionalRule(
                        LIBRARY + "DelayKt",
                        "delay(long, Continuation)",
                        before(call(Coroutines.class, "beginDelay", argument(0), argument(1)))),
                optionalRule(LIBRARY + "BlockingCoroutine", "joinBlocking()", dispatcher),
                optionalRule(LIBRARY + "DefaultExecutor", "run()", dispatcher),
                optionalRule(LIBRARY + "scheduling/CoroutineScheduler$Worker", "run()", dispatcher));
    }

    public static void bind(Object continuation) {
        Scope scope = Scopes.marked();
        if (scope != null) {
            SCOPES.put(continuation, scope);
        }
    }

    /** A parallel coroutine has a fork that is named after its block. {@code runBlocking} continues its caller. */
    public static void enterNew(Object coroutine, Object block) {
        Scope scope = Scopes.marked();
        if (scope == null || !scope.command().has(Capability.LIBRARY_TASKS) || BLOCKING.matches(coroutine)) {
            Scopes.reenter();
            return;
        }
        Scopes.enter(scope.fork("coroutine/" + Caller.nameOf(block.getClass())));
    }

    /**
     * Before generator 5, a coroutine has the values of whatever runs it. Those must stay, except that a read's
     * coroutine does not get the values that a worker thread has inherited.
     */
    public static void enterContinuation(Object continuation) {
        if (RESTRICTED.matches(continuation)) {
            Scopes.reenter();
            return;
        }
        Scope scope = SCOPES.get(continuation);
        if (scope != null && scope.command().has(Capability.LIBRARY_TASKS)) {
            endDelay(continuation, scope);
            Scopes.resume(scope);
        } else if (Scopes.hasMark(Capability.LIBRARY_TASKS) || scope == null && Scopes.isInherited()) {
            Scopes.suspend();
        } else {
            Scopes.reenter();
        }
    }

    public static void beginDelay(long millis, Object continuation) {
        if (Scopes.has(Capability.LIBRARY_TASKS)) {
            DELAYS.put(continuation, new Delay(System.nanoTime(), TimeUnit.MILLISECONDS.toNanos(millis)));
        }
    }

    /** A delay advances the clock like a sleep, unless it was cancelled. */
    private static void endDelay(Object continuation, Scope scope) {
        Delay delay = DELAYS.remove(continuation);
        if (delay != null && System.nanoTime() - delay.start() >= delay.nanos()) {
            scope.clock().addWait(delay.nanos());
        }
    }
}
