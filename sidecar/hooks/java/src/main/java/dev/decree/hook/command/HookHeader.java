package dev.decree.hook.command;

import java.util.HexFormat;

/** Parses the {@code decree-hook} request header. The sidecar's {@code crds/wire/src/hook.rs} specifies its values. */
public final class HookHeader {
    public static final String NAME = "decree-hook";
    /** The header beside it that lists a command's routes. */
    public static final String ROUTES = "decree-hook-routes";
    /** The generators that the response to the probe lists. */
    public static final String GENERATORS = "1,2,3,4,5,6,7,8";

    private static final int TOKEN_LENGTH = 64;
    private static final int MAX_TIME_DIGITS = 15;
    private static final String READ_PREFIX = "process ";
    private static final int COMMAND_FIELDS = 4;
    private static final int CONDITION_FIELDS = 4;

    /** What a value of the header asks for. */
    public sealed interface Message {}

    /**
     * The sidecar's probe.
     *
     * @param process the process that the sidecar knows, or null
     */
    public record Probe(String process) implements Message {}

    /**
     * A client's read.
     *
     * @param process the only process that may serve it, or null
     * @param clock null if it has the real time. Such a value has no token.
     */
    public record Read(String process, ReadClock clock) implements Message {}

    /**
     * A command, the request that loads a snapshot, or a read with the time of a replay.
     *
     * @param conditions null if the value has only five fields
     */
    public record Delivery(Scope scope, Conditions conditions) implements Message {}

    private final String token;

    /** Returns a parser that trusts only values with this token. */
    public HookHeader(String token) {
        if (token.length() != TOKEN_LENGTH) {
            throw new IllegalArgumentException("its token file does not hold 64 digits");
        }
        this.token = token;
    }

    /** Returns null if the value is not authentic or not understood. */
    public Message parse(String value) {
        if (value.startsWith(READ_PREFIX)) {
            return new Read(value.substring(READ_PREFIX.length()), null);
        }
        if (!isAuthentic(value)) {
            return null;
        }
        String[] fields = value.substring(TOKEN_LENGTH + 1).split(" ", -1);
        if (fields[0].equals("probe") && fields.length <= 2) {
            return new Probe(fields.length == 2 ? fields[1] : null);
        }
        return fields[0].equals("clock") ? parseRead(fields) : parseDelivery(fields);
    }

    private static Read parseRead(String[] fields) {
        if (fields.length < 3 || fields.length > 4 || !isMilliseconds(fields[1]) || !isMilliseconds(fields[2])) {
            return null;
        }
        ReadClock clock = new ReadClock(Long.parseLong(fields[1]), Long.parseLong(fields[2]));
        return new Read(fields.length == 4 ? fields[3] : null, clock);
    }

    private static Delivery parseDelivery(String[] fields) {
        boolean hasConditions = fields.length == COMMAND_FIELDS + CONDITION_FIELDS;
        Scope scope = hasConditions || fields.length == COMMAND_FIELDS ? parseScope(fields) : null;
        if (scope == null) {
            return null;
        }
        if (!hasConditions) {
            return new Delivery(scope, null);
        }
        Conditions conditions = parseConditions(fields[4], fields[5], fields[6], fields[7]);
        return conditions != null && scope.command().has(Capability.HANDLERS) ? new Delivery(scope, conditions) : null;
    }

    private static Scope parseScope(String[] fields) {
        String generator = fields[0];
        String position = fields[1];
        String time = fields[2];
        String entropy = fields[3];
        boolean isValid = generator.length() == 1
                && isNumber(generator, 10)
                && GENERATORS.contains(generator)
                && (isNumber(position, 10) || position.equals(Command.LOAD) || position.equals(Command.READ))
                && isMilliseconds(time)
                && isNumber(entropy, 16)
                && entropy.length() == 2 * Entropy.SEED_LENGTH;
        return isValid
                ? Scope.begin(
                        Integer.parseInt(generator),
                        position,
                        Long.parseLong(time),
                        HexFormat.of().parseHex(entropy))
                : null;
    }

    private static Conditions parseConditions(String process, String label, String key, String wait) {
        if (process.isEmpty() || label.isEmpty() || key.isEmpty()) {
            return null;
        }
        if (wait.equals("release")) {
            return new Conditions(process, label, key, 0, true);
        }
        return isMilliseconds(wait) ? new Conditions(process, label, key, Long.parseLong(wait), false) : null;
    }

    /** Compares in constant time. */
    private boolean isAuthentic(String value) {
        if (value.length() <= TOKEN_LENGTH || value.charAt(TOKEN_LENGTH) != ' ') {
            return false;
        }
        int difference = 0;
        for (int i = 0; i < TOKEN_LENGTH; i++) {
            difference |= value.charAt(i) ^ token.charAt(i);
        }
        return difference == 0;
    }

    private static boolean isMilliseconds(String text) {
        return isNumber(text, 10) && text.length() <= MAX_TIME_DIGITS;
    }

    private static boolean isNumber(String text, int radix) {
        for (char digit : text.toCharArray()) {
            if (digit > 'z' || Character.digit(digit, radix) < 0) {
                return false;
            }
        }
        return !text.isEmpty();
    }
}
