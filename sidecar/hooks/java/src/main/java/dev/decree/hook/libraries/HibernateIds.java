package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.UnaryOperator;

/**
 * Hibernate's UUIDs of versions 6 and 7.
 *
 * <p>Their generators remember the last time and sequence number, which no snapshot has and which overlapping commands
 * would share. Each piece of a command's work therefore starts from the generator's initial state.
 */
public final class HibernateIds {
    private static final WeakIdentityMap<Object> INITIAL_STATES = new WeakIdentityMap<>();

    private HibernateIds() {}

    public static List<Rule> rules() {
        Edit update = Redirect.instanceMethod(
                "java/util/concurrent/atomic/AtomicReference", "updateAndGet", HibernateIds.class, "nextState");
        Advice remember = after(call(HibernateIds.class, "rememberInitialState", field("lastState")));
        List<Rule> rules = new ArrayList<>();
        for (String generator :
                List.of("org/hibernate/id/uuid/UuidVersion6Strategy", "org/hibernate/id/uuid/UuidVersion7Strategy")) {
            rules.add(rule(generator, "<init>(..)", remember));
            rules.add(rule(generator, update));
        }
        return rules;
    }

    public static void rememberInitialState(AtomicReference<Object> state) {
        INITIAL_STATES.put(state, state.get());
    }

    public static Object nextState(AtomicReference<Object> state, UnaryOperator<Object> update) {
        Scope scope = Scopes.current();
        if (scope == null) {
            return state.updateAndGet(update);
        }
        Object initial = INITIAL_STATES.get(state);
        return scope.generatorStates().compute(state, (key, last) -> update.apply(last == null ? initial : last));
    }
}
