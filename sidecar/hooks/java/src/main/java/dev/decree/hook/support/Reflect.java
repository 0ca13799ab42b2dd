package dev.decree.hook.support;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Calls public methods by name. The hook is on the boot class path, so it cannot link against libraries, or even
 * against the JDK's HTTP modules.
 */
public final class Reflect {
    private record Candidate(Method method, Class<?>[] parameters) {}

    private static final ClassValue<Map<String, List<Candidate>>> METHODS = new ClassValue<>() {
        @Override
        protected Map<String, List<Candidate>> computeValue(Class<?> type) {
            Map<String, List<Candidate>> methods = new HashMap<>();
            // A class may be private to its module, so that only a supertype's declaration is accessible.
            for (Class<?> supertype : supertypes(type)) {
                for (Method method : supertype.getMethods()) {
                    if (method.getDeclaringClass() == supertype && method.trySetAccessible()) {
                        methods.computeIfAbsent(method.getName(), name -> new ArrayList<>())
                                .add(new Candidate(method, method.getParameterTypes()));
                    }
                }
            }
            return methods;
        }
    };

    private Reflect() {}

    /**
     * Calls the first overload that accepts the arguments, which may also be static.
     *
     * @throws IllegalStateException if there is none. The hook has then {@linkplain Status#fail failed}.
     */
    public static Object call(Object target, String name, Object... arguments) {
        Method method = find(target, name, arguments);
        if (method != null) {
            return invoke(method, target, arguments);
        }
        String cause = "The Java hook does not support this version of "
                + target.getClass().getName() + ": it has no method " + name + ".";
        Status.fail(cause);
        throw new IllegalStateException(cause);
    }

    /** Returns the first overload that accepts the arguments, or null. */
    static Method find(Object target, String name, Object... arguments) {
        for (Candidate candidate : METHODS.get(target.getClass()).getOrDefault(name, List.of())) {
            if (accepts(candidate.parameters(), arguments)) {
                return candidate.method();
            }
        }
        return null;
    }

    /** Follows a chain of methods without parameters. */
    public static Object get(Object target, String... getters) {
        Object value = target;
        for (String getter : getters) {
            value = call(value, getter);
        }
        return value;
    }

    /** Calls a method, and throws what it throws. */
    public static Object forward(Object target, Method method, Object[] arguments) throws Exception {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException error) {
            if (error.getCause() instanceof Error fatal) {
                throw fatal;
            }
            throw (Exception) error.getCause();
        }
    }

    /** Returns an object with the public interfaces of {@code original}, whose calls go to {@code calls}. */
    public static Object proxy(Object original, InvocationHandler calls) {
        Class<?> type = original.getClass();
        return Proxy.newProxyInstance(type.getClassLoader(), publicInterfaces(type), calls);
    }

    /** Returns whether the name of a type or supertype ends with {@code suffix}. */
    public static boolean hasSupertype(Class<?> type, String suffix) {
        return supertypes(type).stream()
                .anyMatch(supertype -> supertype.getName().endsWith(suffix));
    }

    /** Returns the interfaces of a type that a proxy can implement and call. */
    public static Class<?>[] publicInterfaces(Class<?> type) {
        return supertypes(type).stream().filter(Reflect::isPublicInterface).toArray(Class<?>[]::new);
    }

    private static boolean isPublicInterface(Class<?> type) {
        return type.isInterface()
                && !type.isSealed()
                && Modifier.isPublic(type.getModifiers())
                && type.getModule().isExported(type.getPackageName());
    }

    static Set<Class<?>> supertypes(Class<?> type) {
        Set<Class<?>> found = new LinkedHashSet<>();
        for (Class<?> current = type; current != null; current = current.getSuperclass()) {
            found.add(current);
            for (Class<?> implemented : current.getInterfaces()) {
                found.addAll(supertypes(implemented));
            }
        }
        return found;
    }

    static boolean accepts(Class<?>[] parameters, Object[] arguments) {
        if (parameters.length != arguments.length) {
            return false;
        }
        for (int i = 0; i < parameters.length; i++) {
            boolean fits = arguments[i] == null
                    ? !parameters[i].isPrimitive()
                    : boxed(parameters[i]).isInstance(arguments[i]);
            if (!fits) {
                return false;
            }
        }
        return true;
    }

    private static Class<?> boxed(Class<?> type) {
        if (type == int.class) {
            return Integer.class;
        }
        if (type == long.class) {
            return Long.class;
        }
        return type == boolean.class ? Boolean.class : type;
    }

    static Object invoke(Method method, Object target, Object[] arguments) {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException error) {
            if (error.getCause() instanceof RuntimeException cause) {
                throw cause;
            }
            throw new IllegalStateException(error.getCause());
        } catch (IllegalAccessException error) {
            throw new IllegalStateException(error);
        }
    }
}
