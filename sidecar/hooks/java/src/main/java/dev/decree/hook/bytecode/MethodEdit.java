package dev.decree.hook.bytecode;

import java.util.ArrayList;
import java.util.List;

/** Adds advice to the methods that match a pattern. */
public final class MethodEdit implements Edit {
    private static final String ANY_PARAMETERS = "(..)";

    private record Signature(String name, String parameters) {
        boolean matches(MethodInfo method) {
            return method.isNamed(name)
                    && (parameters.equals(ANY_PARAMETERS) || parameters.equals(method.parameterList()));
        }
    }

    private final String pattern;
    private final List<Signature> signatures = new ArrayList<>();
    private final List<Advice> advice;

    /**
     * Describes the edit.
     *
     * @param pattern signatures such as {@code await(long, TimeUnit)} or {@code <init>(..)}, separated by {@code |}.
     *     Types have simple names, so that a pattern also matches a shaded library.
     * @param advice in the order in which it runs on entry
     */
    public MethodEdit(String pattern, Advice... advice) {
        this.pattern = pattern;
        this.advice = List.of(advice);
        for (String alternative : pattern.split("\\|")) {
            String signature = alternative.trim();
            int parameters = signature.indexOf('(');
            signatures.add(new Signature(signature.substring(0, parameters), signature.substring(parameters)));
        }
    }

    @Override
    public boolean applyTo(ClassFile file) {
        boolean found = false;
        for (Signature signature : signatures) {
            for (MethodInfo method : file.methods()) {
                if (signature.matches(method)) {
                    found = true;
                    for (int i = advice.size() - 1; i >= 0; i--) {
                        advice.get(i).applyTo(method);
                    }
                }
            }
        }
        return found;
    }

    @Override
    public String toString() {
        return "method " + pattern;
    }
}
