package dev.decree.hook.command;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Arrays;
import java.util.HexFormat;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class Shake256Test {
    /** The input is so many bytes of 0xa3. The expected values are from Python's {@code hashlib}. */
    @ParameterizedTest
    @CsvSource({
        "0, 46b9dd2b0ba88d13, 68b208e21f7c10d0",
        "135, 36acdc8ec09dad14, 322ade8f41298749",
        "136, ed6a19aeeec3d80f, ff5905090ece3942",
        "200, cd8a920ed141aa04, e141c24c7839064c",
    })
    void theOutputMatchesAnotherImplementation(int length, String start, String end) {
        byte[] input = new byte[length];
        Arrays.fill(input, (byte) 0xa3);
        Shake256 stream = new Shake256(input);
        assertEquals(start, next(stream, 8));
        next(stream, 284);
        assertEquals(end, next(stream, 8));
    }

    private static String next(Shake256 stream, int length) {
        byte[] output = new byte[length];
        stream.squeeze(output);
        return HexFormat.of().formatHex(output);
    }
}
