package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.around;
import static dev.decree.hook.bytecode.Advice.assignField;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scopes;
import java.io.IOException;
import java.io.ObjectInputStream;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;

/**
 * Applies {@link HashSetOrder} to Java's serialization, which fills a set without calling {@code add}. A replica that
 * loads such a snapshot gets the order of the one that wrote it.
 */
public final class SerializedSets {
    private static final String HASH_SET = "java/util/HashSet";

    /**
     * A set that is being read. Its elements may contain further sets.
     *
     * @param elements those read so far, or null if the order does not matter
     */
    private record Frame(Frame parent, List<Object> elements) {}

    private static final ThreadLocal<Frame> TOP = new ThreadLocal<>();

    private SerializedSets() {}

    public static List<Rule> rules() {
        return List.of(
                rule(
                        HASH_SET,
                        Redirect.instanceMethod(
                                "java/io/ObjectInputStream", "readObject", SerializedSets.class, "readElement")),
                rule(
                        HASH_SET,
                        "readObject(ObjectInputStream)",
                        around(call(SerializedSets.class, "begin"), call(SerializedSets.class, "end")),
                        assignField("map", call(SerializedSets.class, "inStreamOrder", field("map")))));
    }

    public static void begin() {
        TOP.set(new Frame(TOP.get(), Scopes.has(Capability.SET_ORDER) ? new ArrayList<>() : null));
    }

    public static void end() {
        TOP.set(TOP.get().parent());
    }

    public static Object readElement(ObjectInputStream input) throws IOException, ClassNotFoundException {
        Object element = input.readObject();
        List<Object> elements = TOP.get().elements();
        if (elements != null) {
            elements.add(element);
        }
        return element;
    }

    public static HashMap<?, ?> inStreamOrder(HashMap<?, ?> map) {
        List<Object> elements = TOP.get().elements();
        if (elements == null || elements.isEmpty() || !HashSetOrder.needsLinks(map, elements.get(0))) {
            return map;
        }
        // Every key of a set's map has the same value.
        Object present = map.values().iterator().next();
        HashMap<Object, Object> ordered = new LinkedHashMap<>();
        for (Object element : elements) {
            ordered.put(element, present);
        }
        return ordered;
    }
}
