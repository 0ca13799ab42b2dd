package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.assignFieldOnEntry;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Operand;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scopes;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Spliterator;
import java.util.Spliterators;

/**
 * Keeps a {@code HashSet} in insertion order if a command of generator 5 or later gives it its first element, and that
 * element has an {@linkplain IdentityHashes identity hash}.
 *
 * <p>No hash code changes, so it does not matter which request first hashes an object, and lookups take constant time
 * as before. A set that a snapshot lists and a load fills again also keeps its order.
 */
public final class HashSetOrder {
    private static final String HASH_SET = "java/util/HashSet";

    private HashSetOrder() {}

    public static List<Rule> rules() {
        // The transformer uses sets too, so what the edited methods need must be loaded before it runs.
        IdentityHashes.isIdentityHashed(0);
        Operand map = field("map");
        return List.of(
                rule(
                        HASH_SET,
                        "add(Object)",
                        assignFieldOnEntry("map", call(HashSetOrder.class, "chooseMap", map, argument(0)))),
                rule(HASH_SET, "spliterator()", replaceResult(call(HashSetOrder.class, "spliterator", THIS, map))));
    }

    /** Returns the map to which a set adds the element. Only an empty one is replaced, so no iterator is affected. */
    public static HashMap<?, ?> chooseMap(HashMap<?, ?> map, Object element) {
        return map.isEmpty() && needsLinks(map, element) ? new LinkedHashMap<>() : map;
    }

    static boolean needsLinks(HashMap<?, ?> map, Object firstElement) {
        return map.getClass() == HashMap.class
                && !(firstElement instanceof String)
                && Scopes.has(Capability.SET_ORDER)
                && IdentityHashes.isIdentityHashed(firstElement);
    }

    /**
     * The set's own spliterator reads the map's table, and so ignores the links. That of an empty set would also miss
     * the elements that are added before the traversal, if the map is replaced.
     */
    public static Spliterator<?> spliterator(Spliterator<?> original, HashSet<?> set, HashMap<?, ?> map) {
        if (map instanceof LinkedHashMap) {
            return Spliterators.spliterator(set, Spliterator.DISTINCT | Spliterator.ORDERED);
        }
        return map.isEmpty() && Scopes.has(Capability.SET_ORDER)
                ? Spliterators.spliterator(set, Spliterator.DISTINCT)
                : original;
    }
}
