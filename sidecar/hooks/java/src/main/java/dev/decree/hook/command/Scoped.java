package dev.decree.hook.command;

import dev.decree.hook.support.Reflect;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.util.concurrent.Callable;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/**
 * Wraps callbacks so that they run in a given scope, whichever thread calls them.
 *
 * <p>Without a scope, the callback is returned as it is. So is null, which the JDK then rejects as usual.
 */
public final class Scoped {
    private interface Body<T, E extends Throwable> {
        T run() throws E;
    }

    private Scoped() {}

    /** Runs a task now. The scope may be null. */
    public static void run(Scope scope, Runnable task) {
        Scopes.resume(scope);
        try {
            task.run();
        } finally {
            Scopes.exit();
        }
    }

    public static Runnable runnable(Scope scope, Runnable task) {
        return scope == null || task == null ? task : () -> run(scope, task);
    }

    public static <T> Callable<T> callable(Scope scope, Callable<T> task) {
        return scope == null || task == null ? task : () -> evaluate(scope, task::call);
    }

    public static <T> Supplier<T> supplier(Scope scope, Supplier<T> task) {
        return scope == null || task == null ? task : () -> evaluate(scope, task::get);
    }

    public static <T> Consumer<T> consumer(Scope scope, Consumer<T> task) {
        return scope == null || task == null ? task : value -> run(scope, () -> task.accept(value));
    }

    public static <T, U> BiConsumer<T, U> biConsumer(Scope scope, BiConsumer<T, U> task) {
        return scope == null || task == null ? task : (first, second) -> run(scope, () -> task.accept(first, second));
    }

    public static <T, R> Function<T, R> function(Scope scope, Function<T, R> task) {
        return scope == null || task == null ? task : value -> evaluate(scope, () -> task.apply(value));
    }

    public static <T, U, R> BiFunction<T, U, R> biFunction(Scope scope, BiFunction<T, U, R> task) {
        return scope == null || task == null
                ? task
                : (first, second) -> evaluate(scope, () -> task.apply(first, second));
    }

    /** Wraps an object of a type that the hook cannot name. The result has the same public interfaces. */
    public static Object proxy(Scope scope, Object callback) {
        return proxy(scope, callback, UnaryOperator.identity());
    }

    /** Does the same, and passes each result through {@code mapResult}. */
    public static Object proxy(Scope scope, Object callback, UnaryOperator<Object> mapResult) {
        if (scope == null || callback == null) {
            return callback;
        }
        InvocationHandler handler = (proxy, method, arguments) -> {
            try {
                return mapResult.apply(evaluate(scope, () -> method.invoke(callback, arguments)));
            } catch (InvocationTargetException error) {
                throw error.getCause();
            }
        };
        return Reflect.proxy(callback, handler);
    }

    private static <T, E extends Throwable> T evaluate(Scope scope, Body<T, E> body) throws E {
        Scopes.resume(scope);
        try {
            return body.run();
        } finally {
            Scopes.exit();
        }
    }
}
