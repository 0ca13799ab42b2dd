// Advances a command's clock when its timers expire, and decides which timers belong to the command.
//
// A referenced timeout is a sleep: it advances the clock of the code that started it. Intervals and unreferenced
// timeouts are background timers. How often they fire during a command depends on the replica's speed, so each runs in
// a forked context, where it cannot shift the command's time or values.
'use strict';

const timers = require('node:timers');
const timerPromises = require('node:timers/promises');
const { patch } = require('./patch.cjs');
const { currentContext, inheritsContext, runIn } = require('./tracking.cjs');

/** @typedef {import('./command.cjs').Context} Context */

const MAX_DELAY_MS = 2 ** 31 - 1;

function hookTimers() {
  for (const name of /** @type {const} */ (['setTimeout', 'setInterval'])) {
    patch(timers, name, (start) => function (...args) {
      if (typeof args[0] === 'function' && inheritsContext()) args[0] = follow(args[0], args[1], name === 'setInterval');
      return Reflect.apply(start, this, args);
    });
    Object.assign(globalThis, { [name]: timers[name] });
  }
  patch(timerPromises, 'setTimeout', followSleep);
  patch(Object.getPrototypeOf(timerPromises.scheduler), 'wait', followSleep);
  patch(timerPromises, 'setInterval', (start) => (...args) => followTicks(start(...args), args[0]));
  patch(Atomics, 'wait', (wait) => (array, index, value, timeout) => {
    const result = wait(array, index, value, timeout);
    const context = currentContext();
    if (result === 'timed-out') context?.advanceTo(context.time + Math.ceil(timeout));
    return result;
  });
}

/**
 * Returns a delay in whole milliseconds. Node.js replaces one that is out of range by 1.
 *
 * @param {unknown} delay
 */
function nominalDelay(delay) {
  const milliseconds = Number(delay);
  return milliseconds >= 1 && milliseconds <= MAX_DELAY_MS ? Math.ceil(milliseconds) : 1;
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
  const parent = currentContext();
  if (parent === undefined) {
    return function (...args) {
      return runIn(undefined, callback, this, args);
    };
  }
  const period = nominalDelay(delay);
  // One stream for each delay, so that a library's lazily started timer rarely shifts the application's.
  const stream = `timer/${period}`;
  const counter = parent.generator.reserve(stream);
  let due = parent.time;
  /** @type {Context | undefined} */
  let fork;

  return function (...args) {
    due += period;
    if (!parent.command.ownsTimer(due)) return runIn(undefined, callback, this, args);
    if (!repeats && this?.hasRef?.() !== false) {
      parent.advanceTo(due);
      return runIn(parent, callback, this, args);
    }
    fork ??= parent.fork(stream, counter, due);
    fork.advanceTo(due);
    offerWakeTime(parent, due);
    return runIn(fork, callback, this, args);
  };
}

/**
 * Lets code that awaits a background timer see its due time. The offer ends when the microtask queue is empty.
 *
 * @param {Context} context
 * @param {number} due
 */
function offerWakeTime(context, due) {
  context.wakeTime = due;
  queueMicrotask(() => process.nextTick(() => {
    context.wakeTime = 0;
  }));
}

/**
 * @param {(...args: any[]) => Promise<unknown>} sleep
 * @returns {(this: unknown, ...args: unknown[]) => Promise<unknown>}
 */
function followSleep(sleep) {
  return function (...args) {
    const promise = sleep.apply(this, args);
    const context = currentContext();
    if (context === undefined) return promise;
    const due = context.time + nominalDelay(args[0]);
    return promise.then((value) => {
      context.advanceTo(due);
      return value;
    });
  };
}

/**
 * @param {AsyncIterable<unknown>} ticks
 * @param {unknown} delay
 */
async function* followTicks(ticks, delay) {
  const context = currentContext();
  let due = context?.time ?? 0;
  for await (const value of ticks) {
    due += nominalDelay(delay);
    context?.advanceTo(due);
    yield value;
  }
}

module.exports = { hookTimers };
