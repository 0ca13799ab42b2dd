package dev.decree.hook.libraries.sqlite;

import java.util.List;
import java.util.function.Function;

/**
 * A user-defined function. Its arguments and its result are numbers, strings, byte arrays or null.
 *
 * @param arity the number of arguments, or {@link #ANY_ARITY}
 * @param isDeterministic whether a statement may reuse its result, and an index or a generated column may use it
 */
record SqlFunction(String name, int arity, boolean isDeterministic, Function<List<Object>, Object> body) {
    static final int ANY_ARITY = -1;
}
