// The lifetime of a command, and the clocks of its work. The constants are part of the stored format.
'use strict';

const { Generator } = require('./generator.cjs');

/** Clock reads before a command is assumed to wait in a busy loop. */
const BUSY_READ_THRESHOLD = 10_000;
/** Beyond the threshold, the clock advances by one millisecond for this many reads. */
const BUSY_READS_PER_MS = 10;
/** After the response, a timer belongs to the command only if it is due within this time on the command's clock. */
const TIMER_HORIZON_MS = 5_000;

/** One delivery of a command. */
class Command {
  /** The due time of a timer whose callback and microtasks are running, or 0. */
  wakeTime = 0;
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
   * @param {string} position Log position, in decimal. It may not fit a number.
   * @param {number} time Log time, in milliseconds since the Unix epoch.
   * @param {Buffer} entropy
   */
  constructor(position, time, entropy) {
    this.position = position;
    /** The latest time that any of the command's timers has reached. */
    this.latestTime = time;
    this.context = new Context(this, time, new Generator(entropy));
  }

  /** @param {number} due A timer's due time on the command's clock. */
  ownsTimer(due) {
    return !this.expired && (this.respondedAt === undefined || due <= this.respondedAt + TIMER_HORIZON_MS);
  }
}

/** A clock and a generator. A command has one main context, and one more for each timer's callback. */
class Context {
  #reads = 0;
  /** Timers that this context started one after another, and that expired without waking it. */
  missedWaits = 0;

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
    this.wake();
    const excess = ++this.#reads - BUSY_READ_THRESHOLD;
    if (excess > 0 && excess % BUSY_READS_PER_MS === 0) this.time += 1;
    return this.time;
  }

  /** Records that this context is running. If a timer has just expired, the context was waiting for it. */
  wake() {
    if (this.command.wakeTime === 0) return;
    this.advanceTo(this.command.wakeTime);
    this.missedWaits = 0;
  }

  /** @param {number} time */
  advanceTo(time) {
    if (time > this.time) this.time = time;
  }
}

module.exports = { Command, Context };
