package dev.decree.hook.command;

/**
 * The SHAKE256 extendable-output function (FIPS 202), as an endless stream of bytes.
 *
 * <p>JDK 17 has no public implementation. A security provider could also draw random values while it loads, and so
 * call back into the hook.
 */
final class Shake256 {
    private static final int RATE = 136;
    private static final int ROUNDS = 24;
    private static final int LANES = 25;

    private static final long[] ROUND_CONSTANTS = new long[ROUNDS];
    /** For each lane, its rotation in the step ρ. */
    private static final int[] ROTATIONS = new int[LANES];
    /** For each lane, where the step π moves it. */
    private static final int[] DESTINATIONS = new int[LANES];

    static {
        int x = 1;
        int y = 0;
        for (int step = 0; step < LANES - 1; step++) {
            int lane = x + 5 * y;
            int nextY = (2 * x + 3 * y) % 5;
            x = y;
            y = nextY;
            ROTATIONS[lane] = (step + 1) * (step + 2) / 2;
            DESTINATIONS[lane] = x + 5 * y;
        }
        int shiftRegister = 1;
        for (int round = 0; round < ROUNDS; round++) {
            for (int bit = 0; bit < 7; bit++) {
                ROUND_CONSTANTS[round] |= (shiftRegister & 1L) << ((1 << bit) - 1);
                shiftRegister = (shiftRegister << 1) ^ (shiftRegister >> 7) * 0x171;
            }
        }
    }

    private final long[] state = new long[LANES];
    private int position;

    /** Absorbs the concatenation of {@code parts}. */
    Shake256(byte[]... parts) {
        for (byte[] part : parts) {
            for (byte value : part) {
                xor(position++, value & 0xff);
                permuteIfExhausted();
            }
        }
        xor(position, 0x1f);
        xor(RATE - 1, 0x80);
        position = RATE;
    }

    /** Fills the array with the next bytes. */
    void squeeze(byte[] output) {
        for (int i = 0; i < output.length; i++) {
            permuteIfExhausted();
            output[i] = (byte) (state[position / 8] >>> 8 * (position % 8));
            position++;
        }
    }

    private void xor(int index, long value) {
        state[index / 8] ^= value << 8 * (index % 8);
    }

    private void permuteIfExhausted() {
        if (position < RATE) {
            return;
        }
        position = 0;
        long[] scratch = new long[LANES];
        for (long roundConstant : ROUND_CONSTANTS) {
            theta(scratch);
            rhoAndPi(scratch);
            chi(scratch);
            state[0] ^= roundConstant;
        }
    }

    private void theta(long[] parities) {
        for (int x = 0; x < 5; x++) {
            parities[x] = state[x] ^ state[x + 5] ^ state[x + 10] ^ state[x + 15] ^ state[x + 20];
        }
        for (int x = 0; x < 5; x++) {
            long effect = parities[(x + 4) % 5] ^ Long.rotateLeft(parities[(x + 1) % 5], 1);
            for (int lane = x; lane < LANES; lane += 5) {
                state[lane] ^= effect;
            }
        }
    }

    private void rhoAndPi(long[] moved) {
        for (int lane = 0; lane < LANES; lane++) {
            moved[DESTINATIONS[lane]] = Long.rotateLeft(state[lane], ROTATIONS[lane]);
        }
    }

    private void chi(long[] moved) {
        for (int row = 0; row < LANES; row += 5) {
            state[row] = moved[row] ^ ~moved[row + 1] & moved[row + 2];
            state[row + 1] = moved[row + 1] ^ ~moved[row + 2] & moved[row + 3];
            state[row + 2] = moved[row + 2] ^ ~moved[row + 3] & moved[row + 4];
            state[row + 3] = moved[row + 3] ^ ~moved[row + 4] & moved[row];
            state[row + 4] = moved[row + 4] ^ ~moved[row] & moved[row + 1];
        }
    }
}
