package dev.decree.hook.libraries.sqlite;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.optionalRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.Status;
import dev.decree.hook.support.WeakIdentityMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Registers the {@link Overrides} on a connection when a command of generator 5 or later first uses it. They are slower
 * than SQLite's native functions, so other connections keep those.
 */
public final class Sqlite {
    private static final String SUBJECT = "SQL's time and random functions in sqlite-jdbc";

    private static final WeakIdentityMap<Boolean> OVERRIDDEN = new WeakIdentityMap<>();
    /** The names of each connection's user-defined functions. The application's own are not replaced. */
    private static final WeakIdentityMap<Set<String>> DEFINED = new WeakIdentityMap<>();

    private Sqlite() {}

    public static List<Rule> rules() {
        return List.of(
                // It extracts the native library under a random name. Replicas on one machine must not share that file.
                optionalRule("org/sqlite/SQLiteJDBCLoader", "initialize()", Scopes.SUSPENDED),
                // The driver calls this before it prepares or executes a statement.
                optionalRule("org/sqlite/SQLiteConnection", "getDatabase()", before(call(Sqlite.class, "use", THIS))),
                optionalRule(
                        "org/sqlite/Function",
                        "create(Connection, String, Function, int, int)",
                        after(call(Sqlite.class, "define", argument(0), argument(1)))));
    }

    public static void define(Object connection, String name) {
        DEFINED.getOrPut(connection, ConcurrentHashMap.newKeySet()).add(name.toLowerCase(Locale.ROOT));
    }

    public static void use(Object connection) {
        Scope scope = Scopes.current();
        if (scope == null) {
            return;
        }
        if (!scope.command().has(Capability.SQL_VALUES)) {
            Status.warnUncovered(SUBJECT + " below generator 5");
        } else if (OVERRIDDEN.get(connection) == null) {
            overrideOnce(connection);
        }
    }

    private static void overrideOnce(Object connection) {
        Scopes.suspend();
        try {
            // The driver's own lock, so another thread of the command cannot run a statement in between.
            synchronized (Reflect.call(connection, "getDatabase")) {
                if (OVERRIDDEN.get(connection) == null && !(Boolean) Reflect.call(connection, "isClosed")) {
                    OVERRIDDEN.put(connection, true);
                    override(connection);
                }
            }
        } catch (ReflectiveOperationException | RuntimeException | LinkageError error) {
            Throwable cause = error.getCause() == null ? error : error.getCause();
            Status.warnUncovered(SUBJECT + " (" + cause + ")");
        } finally {
            Scopes.exit();
        }
    }

    private static void override(Object connection) throws ReflectiveOperationException {
        Driver driver = Driver.of(connection);
        Set<String> defined = new HashSet<>(DEFINED.getOrPut(connection, ConcurrentHashMap.newKeySet()));
        SqlFunction last = null;
        for (SqlFunction function : Overrides.all(driver)) {
            if (!defined.contains(function.name())) {
                driver.register(connection, function);
                last = function;
            }
        }
        if (last != null) {
            recompileStatements(driver, connection, last);
        }
    }

    /**
     * A statement that is already prepared has the native functions. SQLite compiles all of them again when a
     * user-defined function is replaced, but refuses that while one is running.
     */
    private static void recompileStatements(Driver driver, Object connection, SqlFunction registered) {
        try {
            driver.register(connection, registered);
        } catch (ReflectiveOperationException busy) {
            Status.warnUncovered(
                    SUBJECT + " for the earlier prepared statements of a connection with an open ResultSet");
        }
    }
}
