package dev.decree.hook.command;

import java.util.HexFormat;

/**
 * The {@code decree-hook} request header, whose value is {@code TOKEN probe} or
 * {@code TOKEN GENERATOR POSITION MILLISECONDS ENTROPY}. For a snapshot, the position is {@code load}.
 */
public final class HookHeader {
    public static final String NAME = "decree-hook";
    /** The generators that the response to the probe lists. */
    public static final String GENERATORS = "1,2,3,4,5";

    private static final int TOKEN_LENGTH = 64;
    private static final int MAX_TIME_DIGITS = 15;

    private final String token;

    /** Returns a parser that trusts only values with this token. */
    public HookHeader(String token) {
        if (token.length() != TOKEN_LENGTH) {
            throw new IllegalArgumentException("its token file does not hold 64 digits");
        }
        this.token = token;
    }

    /** Returns whether the value is the sidecar's probe. */
    public boolean isProbe(String value) {
        return isAuthentic(value) && fields(value).equals("probe");
    }

    /** Returns the scope of a new command, or null if the value is not authentic or not understood. */
    public Scope parseCommand(String value) {
        if (!isAuthentic(value)) {
            return null;
        }
        String[] fields = fields(value).split(" ", -1);
        if (fields.length != 4) {
            return null;
        }
        String generator = fields[0];
        String position = fields[1];
        String time = fields[2];
        String entropy = fields[3];
        boolean isValid = generator.length() == 1
                && isNumber(generator, 10)
                && GENERATORS.contains(generator)
                && (isNumber(position, 10) || position.equals("load"))
                && isNumber(time, 10)
                && time.length() <= MAX_TIME_DIGITS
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

    private static String fields(String value) {
        return value.substring(TOKEN_LENGTH + 1);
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
