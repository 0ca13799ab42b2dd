package dev.decree.hook.libraries.sqlite;

import dev.decree.hook.bytecode.Subclass;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Reflect;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;

/** Calls one copy of sqlite-jdbc by reflection. */
final class Driver {
    private static final int SQLITE_DETERMINISTIC = 0x800;
    /** Allows a function in a schema that is not trusted. */
    private static final int SQLITE_INNOCUOUS = 0x200000;

    private static final int SQL_NULL = 0;
    /** The methods of {@code Function} that read an argument, for the types 1 to 4. Type 5 is null. */
    private static final List<String> READERS = List.of("value_long", "value_double", "value_text", "value_blob");

    private static final ClassValue<Driver> DRIVERS = new ClassValue<>() {
        @Override
        protected Driver computeValue(Class<?> connectionClass) {
            try {
                return new Driver(connectionClass);
            } catch (ReflectiveOperationException error) {
                throw new IllegalStateException(error);
            }
        }
    };

    private final Subclass functions;
    private final Method create;
    private final Method argumentCount;
    private final Method argumentType;
    private final List<Method> readers = new ArrayList<>();
    private final Map<Class<?>, Method> resultWriters = new HashMap<>();
    /** A connection that keeps the native functions. */
    private final Object plainConnection;

    private final Map<String, Object> statements = new HashMap<>();

    private Driver(Class<?> connectionClass) throws ReflectiveOperationException {
        ClassLoader loader = connectionClass.getClassLoader();
        Class<?> function = Class.forName("org.sqlite.Function", true, loader);
        Class<?> connection = Class.forName("java.sql.Connection", false, loader);
        functions = new Subclass(function, "xFunc");
        create = function.getMethod("create", connection, String.class, function, int.class, int.class);
        argumentCount = accessible(function, "args");
        argumentType = accessible(function, "value_type", int.class);
        for (String reader : READERS) {
            readers.add(accessible(function, reader, int.class));
        }
        resultWriters.put(Integer.class, accessible(function, "result", int.class));
        resultWriters.put(Long.class, accessible(function, "result", long.class));
        resultWriters.put(Double.class, accessible(function, "result", double.class));
        resultWriters.put(String.class, accessible(function, "result", String.class));
        resultWriters.put(byte[].class, accessible(function, "result", byte[].class));
        plainConnection = Class.forName("org.sqlite.JDBC", true, loader)
                .getMethod("createConnection", String.class, Properties.class)
                .invoke(null, "jdbc:sqlite::memory:", new Properties());
    }

    static Driver of(Object connection) {
        return DRIVERS.get(connection.getClass());
    }

    void register(Object connection, SqlFunction function) throws ReflectiveOperationException {
        Object callback = functions.newInstance(call -> respond(call, function));
        int flags = SQLITE_INNOCUOUS | (function.isDeterministic() ? SQLITE_DETERMINISTIC : 0);
        create.invoke(null, connection, function.name(), callback, function.arity(), flags);
    }

    /** Returns the result of one of SQLite's native functions. */
    synchronized Object evaluate(String name, List<Object> arguments) {
        String query = "SELECT " + name + "(" + String.join(",", Collections.nCopies(arguments.size(), "?")) + ")";
        Scopes.suspend();
        try {
            Object statement =
                    statements.computeIfAbsent(query, sql -> Reflect.call(plainConnection, "prepareStatement", sql));
            for (int i = 0; i < arguments.size(); i++) {
                if (arguments.get(i) == null) {
                    Reflect.call(statement, "setNull", i + 1, SQL_NULL);
                } else {
                    Reflect.call(statement, "setObject", i + 1, arguments.get(i));
                }
            }
            return firstValue(Reflect.call(statement, "executeQuery"));
        } catch (RuntimeException error) {
            // The driver closes a statement that has failed.
            statements.remove(query);
            throw error;
        } finally {
            Scopes.exit();
        }
    }

    private static Object firstValue(Object rows) {
        try {
            Reflect.call(rows, "next");
            return Reflect.call(rows, "getObject", 1);
        } finally {
            Reflect.call(rows, "close");
        }
    }

    /** The driver turns an exception into the statement's error. A call without a result gives null. */
    private void respond(Object call, SqlFunction function) {
        try {
            List<Object> arguments = new ArrayList<>();
            int count = (Integer) argumentCount.invoke(call);
            for (int i = 0; i < count; i++) {
                int type = (Integer) argumentType.invoke(call, i);
                arguments.add(
                        type > readers.size() ? null : readers.get(type - 1).invoke(call, i));
            }
            Object result = function.body().apply(arguments);
            if (result != null) {
                resultWriters.get(result.getClass()).invoke(call, result);
            }
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException(error);
        }
    }

    private static Method accessible(Class<?> type, String name, Class<?>... parameters) throws NoSuchMethodException {
        Method method = type.getDeclaredMethod(name, parameters);
        method.setAccessible(true);
        return method;
    }
}
