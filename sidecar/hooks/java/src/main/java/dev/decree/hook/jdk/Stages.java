package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.SUSPENDED;

import dev.decree.hook.bytecode.Rule;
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
                stage("asyncSupplyStage(..)", 1, "bindSupplier"),
                stage("completeAsync(Supplier, Executor)", 0, "bindSupplier"),
                stage("asyncRunStage(..) | uniRunStage(..)", 1, "bindRunnable"),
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
                rule(FUTURE, "postComplete() | orTimeout(..) | completeOnTimeout(..)", SUSPENDED));
    }

    private static Rule stage(String methods, int function, String binder) {
        return rule(
                FUTURE, methods, replaceArgument(function, call(Stages.class, binder, argument(function))), SUSPENDED);
    }

    public static Runnable bindRunnable(Runnable function) {
        return Scoped.runnable(Tasks.capture(KIND), function);
    }

    public static <T> Supplier<T> bindSupplier(Supplier<T> function) {
        return Scoped.supplier(Tasks.capture(KIND), function);
    }

    public static <T, R> Function<T, R> bindFunction(Function<T, R> function) {
        return Scoped.function(Tasks.capture(KIND), function);
    }

    public static <T, U, R> BiFunction<T, U, R> bindBiFunction(BiFunction<T, U, R> function) {
        return Scoped.biFunction(Tasks.capture(KIND), function);
    }

    public static <T> Consumer<T> bindConsumer(Consumer<T> function) {
        return Scoped.consumer(Tasks.capture(KIND), function);
    }

    public static <T, U> BiConsumer<T, U> bindBiConsumer(BiConsumer<T, U> function) {
        return Scoped.biConsumer(Tasks.capture(KIND), function);
    }
}
