// Splits a streamed response into events, lines or frames. The units are part of the stored format.
'use strict';

const LF = 0x0a;
const CR = 0x0d;
/** A frame begins with its length, which includes these bytes. */
const LENGTH_BYTES = 4;
const MIN_FRAME_BYTES = 16;

/** Splits bytes into units, and queues them. The sidecar's limit for a recorded response bounds the queue. */
class Units {
  #kind;
  /** @type {Uint8Array[]} */
  #complete = [];
  #taken = 0;
  /** @type {Uint8Array[]} */
  #partial = [];
  /** The last two bytes of the incomplete unit. */
  #tail = 0;
  /** The bytes that the incomplete frame has, and the length that it declares. */
  #frameBytes = 0;
  #frameLength = 0;

  /** @param {string} kind The value of the response's `decree-stream`. */
  constructor(kind) {
    this.#kind = kind;
  }

  /** @param {Uint8Array} chunk It is copied, because the parser may reuse its memory. */
  add(chunk) {
    let start = 0;
    for (let index = 0; index < chunk.length; index += 1) {
      const isLast = this.#kind === 'frames' ? this.#endsFrame(chunk[index]) : this.#endsText(chunk[index]);
      if (!isLast) continue;
      this.#partial.push(chunk.subarray(start, index + 1));
      this.completeUnit();
      start = index + 1;
    }
    if (start < chunk.length) this.#partial.push(new Uint8Array(chunk.subarray(start)));
  }

  /** @param {number} byte */
  #endsText(byte) {
    const followsLine = (this.#tail & 0xff) === LF || this.#tail === ((LF << 8) | CR);
    this.#tail = ((this.#tail << 8) | byte) & 0xffff;
    return byte === LF && (this.#kind !== 'events' || followsLine);
  }

  /** @param {number} byte */
  #endsFrame(byte) {
    this.#frameBytes += 1;
    if (this.#frameBytes <= LENGTH_BYTES) this.#frameLength = this.#frameLength * 256 + byte;
    return this.#frameBytes >= Math.max(this.#frameLength, MIN_FRAME_BYTES);
  }

  /** Queues the remaining bytes, if any. A unit owns its memory, because a byte stream takes that over. */
  completeUnit() {
    if (this.#partial.length > 0) this.#complete.push(new Uint8Array(Buffer.concat(this.#partial)));
    this.#partial = [];
    this.#tail = 0;
    this.#frameBytes = 0;
    this.#frameLength = 0;
  }

  take() {
    return this.#taken < this.#complete.length ? this.#complete[this.#taken++] : undefined;
  }
}

module.exports = { Units };
