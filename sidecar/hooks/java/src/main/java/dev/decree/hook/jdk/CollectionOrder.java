package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Fixes the orders that differ from one JVM to the next: that of {@code Set.of} and {@code Map.of}, that of hash tables
 * with enum keys, and that of a class's methods, which JSON libraries turn into the order of properties.
 *
 * <p>These apply everywhere, because a collection outlives the request that filled it.
 */
public final class CollectionOrder {
    /** Replaces the random number that decides where the iteration of an immutable collection begins. */
    public static final long SALT32L = 0x9e37_79b9L;
    /** Replaces the random direction of that iteration. */
    public static final boolean REVERSE = false;

    private static final String IMMUTABLE = "java/util/ImmutableCollections";

    private static final Comparator<Method> BY_SIGNATURE = new Comparator<>() {
        @Override
        public int compare(Method first, Method second) {
            int order = first.getName().compareTo(second.getName());
            return order == 0 ? types(first).compareTo(types(second)) : order;
        }
    };

    /** The enums that may have been in hash tables before the hook was installed, or null until it is. */
    private static Set<Class<?>> earlyEnums;

    private CollectionOrder() {}

    public static List<Rule> rules() {
        Edit salt = Redirect.staticField(IMMUTABLE, "SALT32L", long.class, CollectionOrder.class);
        Edit reverse = Redirect.staticField(IMMUTABLE, "REVERSE", boolean.class, CollectionOrder.class);
        return List.of(
                rule(IMMUTABLE + "$Set12", reverse).optional(),
                rule(IMMUTABLE + "$Set12$1", reverse),
                rule(IMMUTABLE + "$SetN$SetNIterator", salt),
                rule(IMMUTABLE + "$SetN$SetNIterator", reverse),
                rule(IMMUTABLE + "$MapN$MapNIterator", salt),
                rule(IMMUTABLE + "$MapN$MapNIterator", reverse),
                rule("java/lang/Enum", "hashCode()", replaceResult(call(CollectionOrder.class, "enumHash", THIS))),
                rule(
                        "jdk/internal/reflect/Reflection",
                        "filterMethods(Class, Method[])",
                        before(call(CollectionOrder.class, "sort", argument(1)))));
    }

    /** Gives every enum that is not among the {@code loaded} classes the hash codes of its constants' names. */
    public static void hashEnumsByName(Class<?>[] loaded) {
        Set<Class<?>> enums = new HashSet<>();
        for (Class<?> type : loaded) {
            if (type.getSuperclass() == Enum.class) {
                enums.add(type);
            }
        }
        earlyEnums = enums;
    }

    public static int enumHash(int identityHash, Enum<?> constant) {
        boolean isEarly = earlyEnums == null || earlyEnums.contains(constant.getDeclaringClass());
        return isEarly ? identityHash : constant.name().hashCode();
    }

    public static void sort(Method[] methods) {
        Arrays.sort(methods, BY_SIGNATURE);
    }

    private static String types(Method method) {
        StringBuilder types = new StringBuilder();
        for (Class<?> parameter : method.getParameterTypes()) {
            types.append(parameter.getName()).append(',');
        }
        return types.append(' ').append(method.getReturnType().getName()).toString();
    }
}
