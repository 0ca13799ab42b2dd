// Ends a loop that polls a command's monotonic clock without a timer. The constants are part of the stored format.
'use strict';

/** Reads before the code is assumed to wait in a busy loop. */
const BUSY_READ_THRESHOLD = 10_000;
const BUSY_READ_THRESHOLD_IN_LOAD = 10_000_000;
/** Beyond the threshold, each read advances the clock by this much. It is small, because a cache reads for every lookup. */
const BUSY_STEP_MS = 0.01;
/**
 * A loop that waits for I/O reads too seldom for that. As a last resort, the clock includes the real time that it has
 * missed once that exceeds this limit.
 */
const MAX_STALL_MS = 30_000;
/** One gap between reads counts only up to this limit, so that measuring a few slow calls is not taken for a loop. */
const MAX_GAP_MS = 1_000;

/** The reads of one monotonic clock. */
class Polling {
  #threshold;
  #reads = 0;
  #stall = 0;
  /** @type {{ nominal: number, real: number } | undefined} */
  #previous;

  /** @param {boolean} isLoad */
  constructor(isLoad) {
    this.#threshold = isLoad ? BUSY_READ_THRESHOLD_IN_LOAD : BUSY_READ_THRESHOLD;
  }

  /**
   * Counts a read, and returns the time to show.
   *
   * @param {number} time The command's time, including its waits.
   * @param {number} real The time of the real monotonic clock.
   */
  read(time, real) {
    this.#reads += 1;
    const nominal = time + Math.max(0, this.#reads - this.#threshold) * BUSY_STEP_MS;
    if (this.#previous !== undefined) {
      const missed = (real - this.#previous.real) - (nominal - this.#previous.nominal);
      this.#stall += Math.min(Math.max(0, missed), MAX_GAP_MS);
    }
    this.#previous = { nominal, real };
    return this.isStalled() ? nominal + this.#stall : nominal;
  }

  isStalled() {
    return this.#stall > MAX_STALL_MS;
  }
}

module.exports = { MAX_STALL_MS, Polling };
