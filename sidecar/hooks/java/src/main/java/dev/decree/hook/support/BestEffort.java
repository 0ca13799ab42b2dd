package dev.decree.hook.support;

import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.Method;

/**
 * Reflection for features that the application can run without. Unlike with {@link Reflect}, a missing member does not
 * fail the hook. It throws an exception that {@link #attempt} turns into a warning.
 */
public final class BestEffort {
    /** Work with a result. A checked exception is for the application, and passes through {@link #attempt}. */
    public interface Work<T, E extends Exception> {
        T get() throws E;
    }

    private BestEffort() {}

    /** Returns the result of {@code work}, or {@code fallback} if it throws an unchecked exception. */
    public static <T, E extends Exception> T attempt(Work<T, E> work, T fallback) throws E {
        try {
            return work.get();
        } catch (UnsupportedOperationException error) {
            warn(error.getMessage());
        } catch (RuntimeException | LinkageError error) {
            // Its message could have a URL with a secret.
            warn(error.getClass().getName());
        }
        return fallback;
    }

    /** Does the same for work without a result. */
    public static void run(Runnable work) {
        attempt(
                () -> {
                    work.run();
                    return null;
                },
                null);
    }

    /** Returns whether the target has a public method of this name without parameters. */
    public static boolean has(Object target, String getter) {
        return Reflect.find(target, getter) != null;
    }

    /** Calls the first overload that accepts the arguments. One that the target's class declares need not be public. */
    public static Object call(Object target, String name, Object... arguments) {
        Method found = Reflect.find(target, name, arguments);
        if (found != null) {
            return Reflect.invoke(found, target, arguments);
        }
        for (Method method : target.getClass().getDeclaredMethods()) {
            if (method.getName().equals(name)
                    && Reflect.accepts(method.getParameterTypes(), arguments)
                    && method.trySetAccessible()) {
                return Reflect.invoke(method, target, arguments);
            }
        }
        throw missing(target.getClass(), "method " + name);
    }

    /** Follows a chain of methods without parameters. */
    public static Object get(Object target, String... getters) {
        Object value = target;
        for (String getter : getters) {
            value = call(value, getter);
        }
        return value;
    }

    /** Calls the first public constructor that accepts the arguments. */
    public static Object create(Class<?> type, Object... arguments) {
        for (Constructor<?> constructor : type.getConstructors()) {
            if (Reflect.accepts(constructor.getParameterTypes(), arguments)) {
                try {
                    return constructor.newInstance(arguments);
                } catch (ReflectiveOperationException error) {
                    throw new IllegalStateException(error);
                }
            }
        }
        throw missing(type, "matching constructor");
    }

    /**
     * Loads a class of the library that {@code anchor} belongs to, also from a shaded copy.
     *
     * @param root the package that both classes are below, such as {@code io.netty.}
     * @param name the rest of the class's name
     */
    public static Class<?> load(Object anchor, String root, String name) {
        Class<?> type = anchor.getClass();
        String prefix = type.getName().substring(0, Math.max(0, type.getName().lastIndexOf(root)));
        try {
            return Class.forName(prefix + root + name, true, type.getClassLoader());
        } catch (ClassNotFoundException error) {
            throw missing(type, "neighbor " + name);
        }
    }

    /** Calls the first public static method of this name that accepts the arguments. */
    public static Object callStatic(Class<?> type, String name, Object... arguments) {
        for (Method method : type.getMethods()) {
            if (method.getName().equals(name) && Reflect.accepts(method.getParameterTypes(), arguments)) {
                return Reflect.invoke(method, null, arguments);
            }
        }
        throw missing(type, "method " + name);
    }

    /** Returns whether the target has a field, which may be private or inherited. */
    public static boolean hasField(Object target, String name) {
        return findField(target.getClass(), name) != null;
    }

    /** Reads such a field. It may also be a constant of one of the target's types. */
    public static Object field(Object target, String name) {
        try {
            return requireField(target, name).get(target);
        } catch (IllegalAccessException error) {
            throw new IllegalStateException(error);
        }
    }

    public static void setField(Object target, String name, Object value) {
        try {
            requireField(target, name).set(target, value);
        } catch (IllegalAccessException error) {
            throw new IllegalStateException(error);
        }
    }

    private static Field requireField(Object target, String name) {
        Field field = findField(target.getClass(), name);
        if (field == null) {
            throw missing(target.getClass(), "field " + name);
        }
        return field;
    }

    private static Field findField(Class<?> type, String name) {
        for (Class<?> supertype : Reflect.supertypes(type)) {
            for (Field field : supertype.getDeclaredFields()) {
                if (field.getName().equals(name) && field.trySetAccessible()) {
                    return field;
                }
            }
        }
        return null;
    }

    private static RuntimeException missing(Class<?> type, String member) {
        return new UnsupportedOperationException(type.getName() + " has no " + member);
    }

    private static void warn(String cause) {
        Status.warnOnce("the hook could not route, stream or report a call: " + cause);
    }
}
