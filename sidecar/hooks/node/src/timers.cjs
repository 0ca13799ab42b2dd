// Advances a command's clock when it sleeps, and decides which timers belong to the command.
//
// Whether a watchdog or an interval fires during a command depends on the replica's speed. So a timer's callback gets a
// clock of its own, which shows the due time. The rest of the command sees that time only if the timer wakes it.
'use strict';

const { createHook } = require('node:async_hooks');
const timers = require('node:timers');
const timerPromises = require('node:timers/promises');
const { connectionTimer } = require('./clients.cjs');
const { Clock, Context } = require('./command.cjs');
const { notePollingEnd, noteRescheduling } = require('./debounces.cjs');
const { SHORT_WAIT_MS } = require('./instant.cjs');
const { patch } = require('./patch.cjs');
const { noteTimer } = require('./ticking-loops.cjs');
const { callerContext } = require('./tracers.cjs');
const { inheritedContext, lateContext, runIn } = require('./tracking.cjs');

const MAX_DELAY_MS = 2 ** 31 - 1;
/** After this many consecutive timers that did not wake it, code is assumed to wait for them indirectly, in a loop. */
const MAX_MISSED_WAITS = 2;

/** Detects code that resumes after a timer and starts other asynchronous work without reading the clock. */
const wakeDetector = createHook({
  init(_, type) {
    // Some releases schedule a tick of their own when the loser of a `Promise.race` settles.
    if (type !== 'TickObject') inheritedContext()?.clock.wake();
  },
});
let openWakeWindows = 0;

function hookTimers() {
  for (const name of /** @type {const} */ (['setTimeout', 'setInterval'])) {
    patch(timers, name, (start) => function (...args) {
      noteTimer(args[1]);
      if (typeof args[0] === 'function' && inheritedContext()) args[0] = follow(args[0], args[1], name === 'setInterval');
      return Reflect.apply(start, this, args);
    });
    Object.assign(globalThis, { [name]: timers[name] });
  }
  patch(timerPromises, 'setTimeout', followSleep);
  patch(Object.getPrototypeOf(timerPromises.scheduler), 'wait', followSleep);
  patch(timerPromises, 'setInterval', (start) => (...args) => followTicks(start(...args), args[0]));
  patch(Atomics, 'wait', (wait) => (array, index, value, timeout) => {
    const result = wait(array, index, value, timeout);
    const context = result === 'timed-out' ? callerContext() : undefined;
    context?.clock.wake();
    if (timeout > 0) {
      context?.clock.advanceTo(context.clock.instant.afterWait(Math.ceil(timeout), context.command.has('shortWaits')));
    }
    return result;
  });
}

/** A timer on a command's clock. */
class Wait {
  /**
   * @param {Context} context The context that starts the timer.
   * @param {unknown} delay
   */
  constructor(context, delay) {
    context.clock.wake();
    const milliseconds = Number(delay);
    // Node.js replaces a delay that is out of range by 1.
    this.period = milliseconds >= 1 && milliseconds <= MAX_DELAY_MS ? Math.ceil(milliseconds) : 1;
    context.clock.latestPeriod = this.period;
    this.context = context;
    this.due = context.clock.instant;
    this.missedBefore = context.clock.missedWaits;
  }

  /** Moves to the next due time, and returns it. */
  nextDue() {
    this.due = this.due.afterWait(this.period, this.context.command.has('shortWaits'));
    return this.due;
  }

  /**
   * A long timer may be the timeout of work that has finished, but whose result is held. This delivers such results,
   * and returns whether there were any. The timer must then let their callers run first.
   */
  releaseResults() {
    return this.period > SHORT_WAIT_MS && Boolean(this.context.command.sequencer?.releaseAll());
  }

  /** Moves to the next due time. Returns whether the timer still belongs to the command. */
  expire() {
    const { context } = this;
    const { command } = context;
    const { time } = this.nextDue();
    if (!command.ownsTimer(time)) return false;
    command.latestTime = Math.max(command.latestTime, time);
    context.clock.missedWaits = Math.max(context.clock.missedWaits, this.missedBefore + 1);
    if (this.missedBefore >= MAX_MISSED_WAITS) context.clock.advanceTo(this.due);
    runIn(undefined, openWakeWindow, undefined, [command, this.due]);
    return true;
  }
}

/**
 * Treats the command's code as woken by a timer until the microtask queue is empty. Nothing else can run before that.
 *
 * @param {import('./command.cjs').Command} command
 * @param {import('./instant.cjs').Instant} due
 */
function openWakeWindow(command, due) {
  queueMicrotask(() => process.nextTick(() => {
    command.wakeTime = undefined;
    if (--openWakeWindows === 0) wakeDetector.disable();
  }));
  command.wakeTime = due;
  if (openWakeWindows++ === 0) wakeDetector.enable();
}

/**
 * Wraps the callback of a timer that is being started.
 *
 * @param {Function} callback
 * @param {unknown} delay
 * @param {boolean} repeats
 * @returns {(this: NodeJS.Timeout | undefined, ...args: unknown[]) => unknown}
 */
function follow(callback, delay, repeats) {
  const parent = callerContext();
  if (parent === undefined) {
    const late = lateContext();
    return function (...args) {
      return runIn(late, callback, this, args);
    };
  }
  const wait = new Wait(parent, delay);
  // One stream for each delay, so that a library's lazily started timer rarely shifts the application's.
  const stream = `timer/${wait.period}`;
  const counter = parent.generator.reserve(stream);
  const substitute = connectionTimer(callback);
  if (substitute !== undefined) return substitute;
  /** @type {Context | undefined} */
  let context;

  /** @type {(this: NodeJS.Timeout | undefined, ...args: unknown[]) => unknown} */
  const fire = function (...args) {
    if (!wait.expire()) return runIn(parent.late(), callback, this, args);
    // Intervals and unreferenced timers do housekeeping, which must not shift the command's random values either.
    const isBackground = repeats || this?.hasRef?.() === false;
    context ??= new Context(
      new Clock(parent.command, wait.due),
      isBackground ? parent.generator.fork(stream, counter) : parent.generator,
    );
    const { clock } = context;
    const wasPolling = repeats ? clock.isPolling : parent.clock.isPolling;
    clock.latestPeriod = 0;
    const result = runIn(context, callback, this, args);
    const runsAgain = repeats ? !isCleared(this) : clock.latestPeriod === wait.period;
    clock.isPolling = clock.wasRead && runsAgain;
    if (clock.wasRead && !runsAgain) {
      if (wasPolling) notePollingEnd(parent.command, wait.due, wait.period);
      if (repeats && clock.latestPeriod > 0) noteRescheduling(parent.command, wait.period);
    }
    return result;
  };
  return function (...args) {
    if (repeats || !wait.releaseResults()) return fire.apply(this, args);
    return timers.setImmediate(() => {
      if (!isCleared(this)) fire.apply(this, args);
    });
  };
}

/** @param {NodeJS.Timeout | undefined} timer */
function isCleared(timer) {
  // It is `null` or `undefined`, depending on the release.
  return timer !== undefined && !Reflect.get(timer, '_onTimeout');
}

/**
 * @param {(...args: any[]) => Promise<unknown>} sleep
 * @returns {(this: unknown, ...args: unknown[]) => Promise<unknown>}
 */
function followSleep(sleep) {
  return function (...args) {
    noteTimer(args[0]);
    const promise = sleep.apply(this, args);
    const context = callerContext();
    if (context === undefined) return promise;
    const wait = new Wait(context, args[0]);
    const resume = (/** @type {unknown} */ value) => {
      // The caller resumes in the command whatever happens here, so its clock must keep advancing.
      if (!wait.expire()) context.clock.advanceTo(wait.due);
      return value;
    };
    return promise.then((value) => (wait.releaseResults() ? timerPromises.setImmediate(value).then(resume) : resume(value)));
  };
}

/**
 * @param {AsyncIterable<unknown>} ticks
 * @param {unknown} delay
 */
async function* followTicks(ticks, delay) {
  const context = callerContext();
  const wait = context && new Wait(context, delay);
  for await (const value of ticks) {
    wait?.context.clock.advanceTo(wait.nextDue());
    yield value;
  }
}

module.exports = { hookTimers };
