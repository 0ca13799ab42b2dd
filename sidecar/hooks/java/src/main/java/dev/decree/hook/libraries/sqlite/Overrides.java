package dev.decree.hook.libraries.sqlite;

import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;

/** Replacements for SQLite's time and random functions. Outside a command of generator 5, their values are real. */
final class Overrides {
    /** SQLite's default limit for the length of a value. */
    private static final int MAX_LENGTH = 1_000_000_000;

    private static final SecureRandom REAL = new SecureRandom();

    private Overrides() {}

    static List<SqlFunction> all(Driver driver) {
        return List.of(
                dateFunction(driver, "date", 0),
                dateFunction(driver, "datetime", 0),
                dateFunction(driver, "julianday", 0),
                dateFunction(driver, "strftime", 1),
                dateFunction(driver, "time", 0),
                dateFunction(driver, "unixepoch", 0),
                keyword(driver, "current_date", "date"),
                keyword(driver, "current_time", "time"),
                keyword(driver, "current_timestamp", "datetime"),
                new SqlFunction("timediff", 2, true, arguments -> timeDifference(driver, arguments)),
                new SqlFunction("random", 0, false, arguments -> random()),
                new SqlFunction("randomblob", 1, false, arguments -> randomBlob(driver, arguments)));
    }

    /** The argument at {@code position} is a time, and the later ones modify it. */
    private static SqlFunction dateFunction(Driver driver, String name, int position) {
        return new SqlFunction(
                name, SqlFunction.ANY_ARITY, true, arguments -> driver.evaluate(name, withTime(arguments, position)));
    }

    private static SqlFunction keyword(Driver driver, String name, String function) {
        return new SqlFunction(name, 0, true, arguments -> driver.evaluate(function, List.of(now())));
    }

    private static List<Object> withTime(List<Object> given, int position) {
        List<Object> arguments = new ArrayList<>(given);
        if (given.size() == position) {
            arguments.add(now());
        } else if (given.size() > position) {
            arguments.set(position, replaceNow(given.get(position)));
            if (isSubsecond(given.get(position))) {
                arguments.add("subsec");
            }
        }
        return arguments;
    }

    private static Object timeDifference(Driver driver, List<Object> times) {
        return driver.evaluate(
                "timediff", times.stream().map(Overrides::replaceNow).toList());
    }

    private static Object replaceNow(Object time) {
        boolean isNow = time instanceof String text && text.equalsIgnoreCase("now");
        return isNow || isSubsecond(time) ? now() : time;
    }

    /** In place of a time, this modifier means the current time with its milliseconds. */
    private static boolean isSubsecond(Object time) {
        return time instanceof String text && (text.equalsIgnoreCase("subsec") || text.equalsIgnoreCase("subsecond"));
    }

    private static String now() {
        Scope scope = Scopes.currentWith(Capability.SQL_VALUES);
        return scope == null
                ? "now"
                : Instant.ofEpochMilli(scope.clock().peek()).toString();
    }

    /** Like SQLite's own, it avoids the one number whose absolute value overflows. */
    private static long random() {
        return Math.max(ByteBuffer.wrap(draw(Long.BYTES)).getLong(), -Long.MAX_VALUE);
    }

    private static byte[] randomBlob(Driver driver, List<Object> arguments) {
        // SQLite has its own rules for text that stands for a number. `round(x, 9)` applies them.
        Object given = arguments.get(0);
        Object size = given instanceof String ? driver.evaluate("round", List.of(given, 9)) : given;
        long length = size instanceof Number number ? Math.max(1, number.longValue()) : 1;
        if (length > MAX_LENGTH) {
            throw new IllegalArgumentException("string or blob too big");
        }
        return draw((int) length);
    }

    private static byte[] draw(int length) {
        byte[] bytes = new byte[length];
        Scope scope = Scopes.currentWith(Capability.SQL_VALUES);
        if (scope != null) {
            scope.entropy().draw("sqlite", bytes);
            return bytes;
        }
        Scopes.suspend();
        try {
            REAL.nextBytes(bytes);
            return bytes;
        } finally {
            Scopes.exit();
        }
    }
}
