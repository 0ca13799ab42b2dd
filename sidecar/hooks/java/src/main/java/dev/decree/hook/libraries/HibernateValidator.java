package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Rule.optionalRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Reflect;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/**
 * Sorts Hibernate Validator's violations by property path and message, from generator 5 on.
 *
 * <p>Insertion order is not enough. It follows hash tables of constraints, which the validator fills for whichever
 * request first validates a class, and that may be a read.
 */
public final class HibernateValidator {
    private record Keyed(String path, String message, Object violation) {}

    private HibernateValidator() {}

    public static List<Rule> rules() {
        return List.of(optionalRule(
                "org/hibernate/validator/internal/engine/validationcontext/AbstractValidationContext",
                "getFailingConstraints()",
                replaceResult(call(HibernateValidator.class, "sort"))));
    }

    public static Set<?> sort(Set<?> violations) {
        if (violations.size() < 2 || !Scopes.has(Capability.SET_ORDER)) {
            return violations;
        }
        List<Keyed> entries = new ArrayList<>();
        for (Object violation : violations) {
            String path = String.valueOf(Reflect.call(violation, "getPropertyPath"));
            String message = String.valueOf(Reflect.call(violation, "getMessage"));
            entries.add(new Keyed(path, message, violation));
        }
        entries.sort(Comparator.comparing(Keyed::path).thenComparing(Keyed::message));
        Set<Object> sorted = new LinkedHashSet<>();
        for (Keyed entry : entries) {
            sorted.add(entry.violation());
        }
        return sorted;
    }
}
