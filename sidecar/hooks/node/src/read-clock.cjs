// The wall clock of a client's read. It lags, so that it does not pass a write that the read does not see.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');

const realNow = Date.now;

/**
 * @typedef {object} ReadClock
 * @property {number} floor Its earliest time, in milliseconds since the Unix epoch.
 * @property {number} lag How many milliseconds it is behind the real clock.
 * @property {boolean} hasEnded Work that outlasts the response gets the real clock.
 */

/** @type {AsyncLocalStorage<ReadClock | undefined>} */
const storage = new AsyncLocalStorage();

/**
 * Calls a function with a read's clock, or with none.
 *
 * @template T
 * @param {ReadClock | undefined} clock
 * @param {() => T} callback
 */
function withReadClock(clock, callback) {
  return storage.getStore() === clock ? callback() : storage.run(clock, callback);
}

/** Returns the time of the read that the running code belongs to, if any. */
function readTime() {
  const clock = storage.getStore();
  return clock === undefined || clock.hasEnded ? undefined : Math.max(clock.floor, realNow() - clock.lag);
}

module.exports = { readTime, withReadClock };
