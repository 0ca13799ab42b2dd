package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.optionalRule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.jdk.IdentityHashes;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * The order in which Hibernate deletes the entities that were removed from a {@code Set}.
 *
 * <p>Hibernate finds them in a copy of the loaded set, which is a {@code HashMap}. From generator 5 on, that copy has
 * the order of the set. The order matters to callbacks and triggers, such as those that write an audit table.
 */
public final class HibernateSets {
    private HibernateSets() {}

    public static List<Rule> rules() {
        Advice ordered = replaceResult(call(HibernateSets.class, "inOrderOf", field("set")));
        // The first is for Hibernate 5, and the second for later versions.
        return List.of(
                optionalRule("org/hibernate/collection/internal/PersistentSet", "getSnapshot(..)", ordered),
                optionalRule("org/hibernate/collection/spi/PersistentSet", "getSnapshot(..)", ordered));
    }

    public static Object inOrderOf(Object snapshot, Set<?> set) {
        if (!(snapshot instanceof Map<?, ?> copies) || copies.size() < 2 || !Scopes.has(Capability.SET_ORDER)) {
            return snapshot;
        }
        Map<Object, Object> ordered = new LinkedHashMap<>();
        for (Object element : set) {
            // An embeddable is copied, so the snapshot does not have the set's own element.
            if (!IdentityHashes.isIdentityHashed(element) || !copies.containsKey(element)) {
                return snapshot;
            }
            ordered.put(element, copies.get(element));
        }
        return ordered;
    }
}
