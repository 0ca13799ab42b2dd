// Hands a call's time limits to the sidecar, which records their expiry for all replicas.
//
// A call can take much longer in one replica than at its service, for example while another sidecar takes it over. So the
// timer of a command's `AbortSignal.timeout` is paused during the calls that have the signal.
'use strict';

// These are the real timers, because this module loads before they are replaced.
const { clearTimeout, setTimeout } = require('node:timers');
const { withoutStack } = require('./failures.cjs');
const { realTime } = require('./operations.cjs');
const { patch } = require('./patch.cjs');
const { recordingContext } = require('./traffic.cjs');

const MAX_DELAY_MS = 2 ** 31 - 1;

/**
 * The deadlines that abort each signal.
 *
 * @type {WeakMap<object, Deadline[]>}
 */
const deadlines = new WeakMap();

/** The timer behind a signal of `AbortSignal.timeout`. */
class Deadline {
  #controller = new AbortController();
  #remaining;
  #runningSince = 0;
  #pauses = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** @type {Error | undefined} */
  #reason;

  /** @param {number} delay */
  constructor(delay) {
    this.delay = delay;
    this.#remaining = delay;
    this.#run();
  }

  get signal() {
    return this.#controller.signal;
  }

  get reason() {
    this.#reason ??= withoutStack(new DOMException('The operation was aborted due to timeout', 'TimeoutError'));
    return this.#reason;
  }

  pause() {
    if (this.#pauses++ > 0) return;
    clearTimeout(this.#timer);
    this.#remaining = Math.max(1, this.#remaining - (realTime() - this.#runningSince));
  }

  resume() {
    if (--this.#pauses > 0) return;
    if (this.#remaining === 0) this.#controller.abort(this.reason);
    else this.#run();
  }

  /** Aborts the signal when its last call ends. The other calls have recorded results of their own. */
  expire() {
    this.#remaining = 0;
  }

  #run() {
    this.#runningSince = realTime();
    this.#timer = setTimeout(() => this.#controller.abort(this.reason), Math.ceil(this.#remaining)).unref();
  }
}

/** The limits of one request in milliseconds, where 0 means none. */
class TimeLimits {
  head = 0;
  pause = 0;
  /** @type {Deadline | undefined} */
  #earliest;

  /** @param {Deadline[]} deadlines */
  constructor(deadlines) {
    this.deadlines = deadlines;
    [this.#earliest] = deadlines.toSorted((first, second) => first.delay - second.delay);
  }

  /** Returns the value of `decree-timeout`, which is empty if there is no limit. */
  describe() {
    const limits = Object.entries({ head: this.head, pause: this.pause, total: this.#earliest?.delay ?? 0 });
    const finite = limits.filter(([, limit]) => limit > 0 && limit <= MAX_DELAY_MS);
    return finite.map(([name, limit]) => `${name}=${Math.ceil(limit)}`).join(', ');
  }

  /** Takes note that the call has timed out. Returns the signal's reason, unless the client's own limit is shorter. */
  expire() {
    if (this.#earliest === undefined || (this.head > 0 && this.head < this.#earliest.delay)) return undefined;
    this.#earliest.expire();
    return this.#earliest.reason;
  }
}

function hookDeadlines() {
  patch(AbortSignal, 'timeout', (timeout) => function (delay) {
    const isPlain = Number.isInteger(delay) && delay > 0 && delay <= MAX_DELAY_MS;
    if (!isPlain || recordingContext() === undefined) return timeout.call(this, delay);
    const deadline = new Deadline(delay);
    deadlines.set(deadline.signal, [deadline]);
    return deadline.signal;
  });
  if (!('any' in AbortSignal)) return;
  patch(AbortSignal, 'any', (any) => function (signals) {
    const signal = any.call(this, signals);
    const sources = [];
    for (const source of Array.isArray(signals) ? signals : []) sources.push(...deadlinesOf(source));
    if (sources.length > 0) deadlines.set(signal, sources);
    return signal;
  });
}

/** @param {any} signal */
function deadlinesOf(signal) {
  return deadlines.get(signal) ?? [];
}

/**
 * Returns a function that resumes the deadlines. Only its first call counts.
 *
 * @param {Deadline[]} deadlines
 */
function pauseDeadlines(deadlines) {
  const paused = [...deadlines];
  for (const deadline of paused) deadline.pause();
  return () => {
    for (const deadline of paused.splice(0)) deadline.resume();
  };
}

module.exports = { Deadline, TimeLimits, deadlinesOf, hookDeadlines, pauseDeadlines };
