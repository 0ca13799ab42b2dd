package dev.decree.trials.support;

import java.io.Serializable;
import java.lang.invoke.SerializedLambda;
import java.lang.reflect.Method;

/**
 * Code that a test has the {@link ScenarioServer} run in a request. It is a static method, or a lambda that captures
 * nothing. The response is its result as a string.
 */
@FunctionalInterface
public interface Scenario extends Serializable {
    Object run() throws Exception;

    /** Returns {@code /CLASS/METHOD}. */
    default String path() throws ReflectiveOperationException {
        Method describe = getClass().getDeclaredMethod("writeReplace");
        describe.setAccessible(true);
        SerializedLambda lambda = (SerializedLambda) describe.invoke(this);
        if (lambda.getCapturedArgCount() > 0) {
            throw new IllegalArgumentException("a scenario cannot capture variables");
        }
        return "/" + lambda.getImplClass().replace('/', '.') + "/" + lambda.getImplMethodName();
    }

    /** Runs the scenario that a {@link #path} names. */
    static Object runAt(String path) throws ReflectiveOperationException {
        String[] parts = path.split("/");
        Method method = Class.forName(parts[1]).getDeclaredMethod(parts[2]);
        method.setAccessible(true);
        return method.invoke(null);
    }
}
