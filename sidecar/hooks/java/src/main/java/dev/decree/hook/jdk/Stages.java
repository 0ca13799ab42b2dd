package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import java.util.List;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Follows a command into the stages of a {@code CompletableFuture}.
 *
 * <p>Depending on a race, a stage runs in the thread that adds it or in the one that completes its source. Its function
 * therefore gets a scope when it is added, and the future's own code runs outside the command.
 */
public final class Stages {
    private static final String FUTURE = "java/util/concurrent/CompletableFuture";
    private static final String KIND = "stage";

    private Stages() {}

    public static List<Rule> rules() {
        return List.of(
                start("asyncSupplyStage(..)", 1, "bindSupplier"),
                start("completeAsync(Supplier, Executor)", 0, "bindSupplier"),
                start("asyncRunStage(..)", 1, "bindAction"),
                stage("uniRunStage(..)", 1, "bindRunnable"),
                stage("biRunStage(..) | orRunStage(..)", 2, "bindRunnable"),
                stage("uniApplyStage(..) | uniComposeStage(..)", 1, "bindFunction"),
                stage("uniExceptionallyStage(..) | uniComposeExceptionallyStage(..)", 1, "bindFunction"),
                stage("orApplyStage(..)", 2, "bindFunction"),
                stage("uniHandleStage(..)", 1, "bindBiFunction"),
                stage("biApplyStage(..)", 2, "bindBiFunction"),
                stage("uniAcceptStage(..)", 1, "bindConsumer"),
                stage("orAcceptStage(..)", 2, "bindConsumer"),
                stage("uniWhenCompleteStage(..)", 1, "bindBiConsumer"),
                stage("biAcceptStage(..)", 2, "bindBiConsumer"),
                rule(
                        FUTURE,
                        "complete(Object) | completeExceptionally(Throwable) | cancel(boolean)",
                        before(call(CompletionTimes.class, "completeUnlessDone", THIS, field("result")))),
                rule(FUTURE, "postComplete() | orTimeout(..) | completeOnTimeout(..)", SUSPENDED));
    }

    /** Returns the rule for methods that run a function without waiting for another future. */
    private static Rule start(String methods, int function, String binder) {
        return rule(
                FUTURE, methods, replaceArgument(function, call(Stages.class, binder, argument(function))), SUSPENDED);
    }

    private static Rule stage(String methods, int function, String binder) {
        Advice bind = replaceArgument(function, call(Stages.class, binder, THIS, argument(function)));
        return rule(FUTURE, methods, bind, replaceResult(call(CompletionTimes.class, "link", THIS)), SUSPENDED);
    }

    private static Scope capture(Object source) {
        return CompletionTimes.follow(source, Tasks.capture(KIND));
    }

    public static Runnable bindAction(Runnable function) {
        return Scoped.runnable(Tasks.capture(KIND), function);
    }

    public static Runnable bindRunnable(Object source, Runnable function) {
        return Scoped.runnable(capture(source), function);
    }

    public static <T> Supplier<T> bindSupplier(Supplier<T> function) {
        return Scoped.supplier(Tasks.capture(KIND), function);
    }

    public static <T, R> Function<T, R> bindFunction(Object source, Function<T, R> function) {
        return Scoped.function(capture(source), function);
    }

    public static <T, U, R> BiFunction<T, U, R> bindBiFunction(Object source, BiFunction<T, U, R> function) {
        return Scoped.biFunction(capture(source), function);
    }

    public static <T> Consumer<T> bindConsumer(Object source, Consumer<T> function) {
        return Scoped.consumer(capture(source), function);
    }

    public static <T, U> BiConsumer<T, U> bindBiConsumer(Object source, BiConsumer<T, U> function) {
        return Scoped.biConsumer(capture(source), function);
    }
}
