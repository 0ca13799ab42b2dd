// The generator. This is a stored format: a replay must give the same values on every future runtime.
'use strict';

const { createHash } = require('node:crypto');

const ENTROPY_BYTES = 32;
const IDENTITY_BYTES = 12;
const INTEGER_BYTES = 6;
const INTEGER_RANGE = 2 ** (8 * INTEGER_BYTES);

/** The input of a draw. Reusing it saves an allocation, and it fits every stream name that the hook uses. */
const scratch = Buffer.alloc(128);

/** Derives independent, named streams of values from 32 bytes of entropy. */
class Generator {
  // Private fields keep the entropy out of logs when an application inspects a request or a timer.
  #entropy;
  /** @type {Map<string, number>} */
  #counters = new Map();
  /** @type {Int32Array | undefined} */
  #floatState;
  /** @type {Map<string, Generator> | undefined} */
  #branches;

  /** @param {Buffer | (() => Buffer)} entropy A function is called at the first draw, which most branches never make. */
  constructor(entropy) {
    this.#entropy = entropy;
  }

  /**
   * Returns SHAKE256(entropy || stream || 0x00 || counter), and increments the stream's counter.
   *
   * @param {string} stream
   * @param {number} size
   */
  draw(stream, size) {
    return this.#drawAt(stream, this.reserve(stream), size);
  }

  /**
   * Increments a stream's counter without the cost of the draw. Returns the counter to pass to `fork`.
   *
   * @param {string} stream
   */
  reserve(stream) {
    const counter = this.#counters.get(stream) ?? 0;
    this.#counters.set(stream, counter + 1);
    return counter;
  }

  /**
   * Returns an independent generator, whose entropy is a reserved draw of this one.
   *
   * @param {string} stream
   * @param {number} counter
   */
  fork(stream, counter) {
    return new Generator(this.#drawAt(stream, counter, ENTROPY_BYTES));
  }

  /**
   * Returns the one generator of this name, whose entropy is SHAKE256(entropy || "branch/" || name).
   *
   * @param {string} name
   * @returns {Generator}
   */
  branch(name) {
    this.#branches ??= new Map();
    const known = this.#branches.get(name);
    if (known !== undefined) return known;
    const derive = () => shake256(Buffer.concat([this.#seed(), Buffer.from(`branch/${name}`)]), ENTROPY_BYTES);
    const branch = new Generator(derive);
    // Deriving this seed now keeps a long chain of branches from recursing.
    this.#seed();
    this.#branches.set(name, branch);
    return branch;
  }

  /** Returns a name that is equal for generators with equal entropy. It draws nothing, and reveals no value. */
  identity() {
    return shake256(Buffer.concat([this.#seed(), Buffer.from('identity')]), IDENTITY_BYTES).toString('hex');
  }

  #seed() {
    if (typeof this.#entropy === 'function') this.#entropy = this.#entropy();
    return this.#entropy;
  }

  /**
   * @param {string} stream
   * @param {number} counter
   * @param {number} size
   */
  #drawAt(stream, counter, size) {
    scratch.set(this.#seed());
    const streamEnd = ENTROPY_BYTES + scratch.write(stream, ENTROPY_BYTES);
    // The separator, and the two high bytes of the 64-bit counter.
    scratch.writeUIntBE(0, streamEnd, 3);
    const end = scratch.writeUIntBE(counter, streamEnd + 3, 6);
    return shake256(scratch.subarray(0, end), size);
  }

  /** Returns a version 4 UUID. */
  uuid4() {
    return formatUuid(this.draw('uuid', 16), 4);
  }

  /**
   * Returns a version 7 UUID.
   *
   * @param {number} time Milliseconds since the Unix epoch.
   */
  uuid7(time) {
    const bytes = this.draw('uuid', 16);
    bytes.writeUIntBE(time, 0, 6);
    return formatUuid(bytes, 7);
  }

  /**
   * Returns a uniform integer in [0, range), by rejection sampling of 48-bit draws.
   *
   * @param {number} range
   */
  integer(range) {
    const limit = INTEGER_RANGE - (INTEGER_RANGE % range);
    for (;;) {
      const value = this.draw('int', INTEGER_BYTES).readUIntBE(0, INTEGER_BYTES);
      if (value < limit) return value % range;
    }
  }

  /** Returns a 53-bit float in [0, 1) from xoshiro128**, which is seeded from one draw. Not cryptographic. */
  float() {
    if (this.#floatState === undefined) {
      const seed = this.draw('random', 16);
      this.#floatState = Int32Array.of(seed.readInt32BE(0), seed.readInt32BE(4), seed.readInt32BE(8), seed.readInt32BE(12));
    }
    const high = nextWord(this.#floatState) >>> 5;
    const low = nextWord(this.#floatState) >>> 6;
    return (high * 2 ** 26 + low) / 2 ** 53;
  }
}

/**
 * @param {Buffer} input
 * @param {number} size
 * @returns {Buffer}
 */
function shake256(input, size) {
  // Early releases of Node.js 20 fail at the algorithm's default size when they are linked to OpenSSL 3.4 or later.
  if (size === 32) return Buffer.alloc(size, shake256(input, size + 1));
  return createHash('shake256', { outputLength: size }).update(input).digest();
}

/**
 * @param {Buffer} bytes
 * @param {number} version
 */
function formatUuid(bytes, version) {
  bytes[6] = (bytes[6] & 0x0f) | (version << 4);
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  const hex = bytes.toString('hex');
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-${hex.slice(12, 16)}-${hex.slice(16, 20)}-${hex.slice(20)}`;
}

/** @param {Int32Array} state */
function nextWord(state) {
  const word = Math.imul(rotateLeft(Math.imul(state[1], 5), 7), 9);
  const shifted = state[1] << 9;
  state[2] ^= state[0];
  state[3] ^= state[1];
  state[1] ^= state[2];
  state[0] ^= state[3];
  state[2] ^= shifted;
  state[3] = rotateLeft(state[3], 11);
  return word;
}

/**
 * @param {number} word
 * @param {number} bits
 */
function rotateLeft(word, bits) {
  return (word << bits) | (word >>> (32 - bits));
}

module.exports = { ENTROPY_BYTES, Generator, formatUuid };
