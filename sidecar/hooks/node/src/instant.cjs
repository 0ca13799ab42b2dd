// A point on a command's clock. The constants are part of the stored format.
//
// How often code polls for a lock depends on the replica's speed. From generator 4 on, the clock therefore omits short
// waits until they exceed a total. It then includes all of them, so a loop that waits on the clock ends.
'use strict';

const SHORT_WAIT_MS = 250;
const SHORT_WAITS_TOTAL_MS = 2_000;

class Instant {
  /**
   * @param {number} time Milliseconds since the Unix epoch, including every wait.
   * @param {number} withoutShortWaits The same without the short waits.
   * @param {number} shortWaits Their sum.
   */
  constructor(time, withoutShortWaits = time, shortWaits = 0) {
    this.time = time;
    this.withoutShortWaits = withoutShortWaits;
    this.shortWaits = shortWaits;
  }

  /** Returns the time that the application sees. */
  shownTime() {
    return this.shortWaits > SHORT_WAITS_TOTAL_MS ? this.time : this.withoutShortWaits;
  }

  /** @param {number} duration */
  plus(duration) {
    return new Instant(this.time + duration, this.withoutShortWaits + duration, this.shortWaits);
  }

  /**
   * @param {number} duration
   * @param {boolean} omitsShortWaits
   */
  afterWait(duration, omitsShortWaits) {
    if (!omitsShortWaits || duration > SHORT_WAIT_MS) return this.plus(duration);
    return new Instant(this.time + duration, this.withoutShortWaits, this.shortWaits + duration);
  }

  /**
   * Returns the instant of code that has waited for both this one and `other`.
   *
   * @param {Instant} other
   */
  max(other) {
    return new Instant(
      Math.max(this.time, other.time),
      Math.max(this.withoutShortWaits, other.withoutShortWaits),
      Math.max(this.shortWaits, other.shortWaits),
    );
  }
}

module.exports = { Instant, SHORT_WAITS_TOTAL_MS, SHORT_WAIT_MS };
