// The lifetime of a command, and the clocks of its work. The constants are part of the stored format.
'use strict';

const { hasCapability } = require('./capabilities.cjs');
const { Generator, formatUuid } = require('./generator.cjs');
const { Instant } = require('./instant.cjs');

/** Clock reads before a command is assumed to wait in a busy loop. */
const BUSY_READ_THRESHOLD = 10_000;
/** Loading a snapshot may read the clock for every row, and must not pass the time of the next command. */
const BUSY_READ_THRESHOLD_IN_LOAD = 10_000_000;
/** Beyond the threshold, the clock advances by one millisecond for this many reads. */
const BUSY_READS_PER_MS = 10;
/** After a command ends, a timer belongs to it only if it is due within this time on the command's clock. */
const TIMER_HORIZON_MS = 5_000;
/** Intervals of 100 ns from 1582-10-15 to the Unix epoch (RFC 9562, section 5.1). */
const GREGORIAN_OFFSET = 0x01b21dd213814000n;

/** One delivery of a command. */
class Command {
  /**
   * The due time of a timer whose callback and microtasks are running.
   *
   * @type {Instant | undefined}
   */
  wakeTime;
  /**
   * Created for the first job or call whose result is ordered.
   *
   * @type {import('./sequencer.cjs').Sequencer | undefined}
   */
  sequencer;
  /**
   * Set if the command's handler is tracked.
   *
   * @type {import('./work.cjs').Work | undefined}
   */
  work;
  /**
   * The command's time when it ended: with its response, or from generator 6 on with its tracked handler.
   *
   * @type {number | undefined}
   */
  endedAt;
  /**
   * Shared by the commands that ended at about the same time.
   *
   * @type {{ hasEnded: boolean } | undefined}
   */
  gracePeriod;
  /** Whether an ES module was loaded during the command, and so might be evaluated in its context. */
  mayImport = false;
  /** The request's method and path, for reports. */
  route = '';
  /**
   * The URLs that the command reaches through the sidecar.
   *
   * @type {import('./routing.cjs').Routes | undefined}
   */
  routes;
  /** Whether the route's work after the response is not tracked. */
  isDetached = false;
  /**
   * Kept until the command ends.
   *
   * @type {import('node:http').ServerResponse | undefined}
   */
  response;
  #version;
  #logTime;
  #orderedUuids = 0n;

  /**
   * @param {number} version The generator's version.
   * @param {string} position Log position, in decimal. It may not fit a number. Or else `load` or `read`.
   * @param {number} time Log time, in milliseconds since the Unix epoch.
   * @param {Buffer} entropy
   */
  constructor(version, position, time, entropy) {
    this.#version = version;
    /** One of the sidecar's own requests during a replay, such as a health check. */
    this.isRead = position === 'read';
    /** False for such a read, and for loading a snapshot. Both have values like a command, but no recorded calls. */
    this.isInLog = !this.isRead && position !== 'load';
    this.position = this.isInLog ? position : '0';
    this.#logTime = time;
    /** The latest time that any of the command's timers has reached. */
    this.latestTime = time;
    this.context = new Context(new Clock(this, new Instant(time)), new Generator(entropy));
  }

  /** @param {import('./capabilities.cjs').Capability} capability */
  has(capability) {
    return hasCapability(this.#version, capability);
  }

  /** True from some time after the command ends. Remaining work then gets the real clock and randomness. */
  get expired() {
    return this.gracePeriod?.hasEnded === true;
  }

  /** Whether its work names it in calls for ever. */
  get keepsMark() {
    return this.isInLog && this.has('lateCalls');
  }

  get hasResponded() {
    return this.response?.writableEnded ?? true;
  }

  /** Returns a version 6 UUID that is greater than all earlier ones: the log time, 40 bits of position, and a count. */
  nextOrderedUuid() {
    const time = BigInt(this.#logTime) * 10_000n + GREGORIAN_OFFSET;
    const bytes = Buffer.alloc(16);
    bytes.writeBigUInt64BE(((time >> 12n) << 16n) | (time & 0xfffn));
    bytes.writeBigUInt64BE((BigInt.asUintN(40, BigInt(this.position)) << 22n) | this.#orderedUuids++, 8);
    return formatUuid(bytes, 6);
  }

  /** @param {number} due A timer's due time on the command's clock. */
  ownsTimer(due) {
    return !this.expired && (this.endedAt === undefined || due <= this.endedAt + TIMER_HORIZON_MS);
  }
}

/** A clock and a generator. A command has one main context, and one more for each branch and each timer's callback. */
class Context {
  /** Whether this context only marks calls, and gives the real clock and real randomness. */
  isLate = false;
  /**
   * Set in the context in which `fetch` works on a call to an upstream.
   *
   * @type {import('./fetch-calls.cjs').FetchCall | undefined}
   */
  call;

  /**
   * @param {Clock} clock
   * @param {Generator} generator
   */
  constructor(clock, generator) {
    this.command = clock.command;
    this.clock = clock;
    this.generator = generator;
  }

  /**
   * Returns a context with the same clock and its own random values.
   *
   * @param {string} name
   */
  branch(name) {
    return new Context(this.clock, this.generator.branch(name));
  }

  /** Returns a context with the same clock and random values, by which the hook can recognize the work of one call. */
  copy() {
    const copy = new Context(this.clock, this.generator);
    copy.isLate = this.isLate;
    copy.call = this.call;
    return copy;
  }

  /** Returns the context for work that no longer gets the command's values, or `undefined` if it loses the mark too. */
  late() {
    if (!this.command.keepsMark) return undefined;
    const late = this.copy();
    late.isLate = true;
    return late;
  }
}

/** The time that a context and its branches see. */
class Clock {
  #reads = 0;
  /** Timers that this context started one after another, and that expired without waking it. */
  missedWaits = 0;
  /** Whether the application has read the wall clock or the monotonic one. */
  wasRead = false;
  /** The period of the latest timer that this context started. */
  latestPeriod = 0;
  /** Whether this is the clock of a timer whose callback has read it, and has asked to run again. */
  isPolling = false;

  /**
   * @param {Command} command
   * @param {Instant} instant
   */
  constructor(command, instant) {
    this.command = command;
    this.instant = instant;
  }

  /** Reads the clock on behalf of the application. */
  now() {
    this.wake();
    this.wasRead = true;
    const excess = ++this.#reads - (this.command.isInLog ? BUSY_READ_THRESHOLD : BUSY_READ_THRESHOLD_IN_LOAD);
    if (excess > 0 && excess % BUSY_READS_PER_MS === 0) this.instant = this.instant.plus(1);
    return this.instant.shownTime();
  }

  /** Records that this context is running. If a timer has just expired, the context was waiting for it. */
  wake() {
    if (this.command.wakeTime === undefined) return;
    this.advanceTo(this.command.wakeTime);
    this.missedWaits = 0;
  }

  /** @param {Instant} instant */
  advanceTo(instant) {
    this.instant = this.instant.max(instant);
  }
}

module.exports = { Clock, Command, Context };
