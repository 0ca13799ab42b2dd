// The lifetime of a command, and the clock and generator that its work uses. The constants are part of the stored format.
'use strict';

const { ENTROPY_BYTES, Generator } = require('./generator.cjs');

/** Clock reads before a command is assumed to wait in a busy loop. */
const BUSY_READ_THRESHOLD = 10_000;
/** Beyond the threshold, the clock advances by one millisecond for this many reads. */
const BUSY_READS_PER_MS = 10;
/** After the response, a timer belongs to the command only if it is due within this time on the command's clock. */
const TIMER_HORIZON_MS = 5_000;

/** One delivery of a command. */
class Command {
  /**
   * The command's time when its response ended.
   *
   * @type {number | undefined}
   */
  respondedAt;
  /** Set some time after the response. Remaining work then gets the real clock and randomness. */
  expired = false;
  /** Whether an ES module was loaded during the command, and so might be evaluated in its context. */
  mayImport = false;

  /**
   * @param {number} time Log time, in milliseconds since the Unix epoch.
   * @param {Buffer} entropy
   */
  constructor(time, entropy) {
    this.context = new Context(this, time, new Generator(entropy));
  }

  /** @param {number} due A timer's due time on the command's clock. */
  ownsTimer(due) {
    return !this.expired && (this.respondedAt === undefined || due <= this.respondedAt + TIMER_HORIZON_MS);
  }
}

/** A clock and a generator. A command has one main context, and one more for each of its background timers. */
class Context {
  #reads = 0;
  /** The due time of a background timer whose callback and microtasks are running. */
  wakeTime = 0;
  /**
   * Library state that is private to this context.
   *
   * @type {Map<unknown, any> | undefined}
   */
  locals;

  /**
   * @param {Command} command
   * @param {number} time
   * @param {Generator} generator
   */
  constructor(command, time, generator) {
    this.command = command;
    this.time = time;
    this.generator = generator;
  }

  /** Reads the clock on behalf of the application. */
  now() {
    // Code that resumes directly after a background timer was waiting for that timer.
    this.advanceTo(this.wakeTime);
    const excess = ++this.#reads - BUSY_READ_THRESHOLD;
    if (excess > 0 && excess % BUSY_READS_PER_MS === 0) this.time += 1;
    return this.time;
  }

  /** @param {number} time */
  advanceTo(time) {
    if (time > this.time) this.time = time;
  }

  /**
   * Returns an independent context, whose entropy is a reserved draw of this one.
   *
   * @param {string} stream
   * @param {number} counter
   * @param {number} time
   */
  fork(stream, counter, time) {
    return new Context(this.command, time, new Generator(this.generator.drawAt(stream, counter, ENTROPY_BYTES)));
  }
}

module.exports = { Command, Context };
