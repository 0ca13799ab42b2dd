// Tells the asynchronous resources that finish soon from the long-lived ones that a handler only starts.
'use strict';

const asyncHooks = require('node:async_hooks');

/**
 * @typedef {object} Operation
 * @property {() => boolean} isPending
 * @property {number} [delay] A timer's delay.
 * @property {number} [due] A timer's delay, plus that of the timers that ran before it was started.
 * @property {boolean} [isUpstreamCall] Whether it may be a recorded call, which takes no time in a replay.
 * @property {boolean} [losesContext] Whether its callback may run outside the command, as an addon's does in Node.js 24.
 * @property {boolean} [isReusable] Whether it can be pending again after its callback.
 */

const MAX_TIMER_DELAY_MS = 1_000;
/** Requests of the file system and the resolver. Each calls back exactly once. */
const REQUEST_TYPES = new Set([
  'FILEHANDLECLOSEREQ', 'FSREQCALLBACK', 'FSREQPROMISE', 'GETADDRINFOREQWRAP', 'GETNAMEINFOREQWRAP', 'QUERYWRAP',
]);
const BUILTIN_TYPES = new Set(Object.keys(Reflect.get(asyncHooks, 'asyncWrapProviders') ?? {}));
/** @type {Operation} */
const REQUEST = { isPending: () => true };
/** @type {Operation} */
const ADDON_JOB = { isPending: () => true, losesContext: true };

const { uptime } = process;

/** Milliseconds on a clock that no command changes. */
function realTime() {
  return uptime() * 1000;
}

/**
 * Returns `undefined` for a resource that a handler does not wait for.
 *
 * @param {string} type The type that `node:async_hooks` reports.
 * @param {any} resource It is still being constructed.
 * @returns {Operation | undefined}
 */
function operationFor(type, resource) {
  if (type === 'Timeout' || type === 'Immediate') return timerOperation(resource);
  if (type === 'Microtask' || resource instanceof asyncHooks.AsyncResource) return undefined;
  // An addon, such as sqlite3 or bcrypt, chooses its own type for a job in the thread pool.
  if (!BUILTIN_TYPES.has(type)) return ADDON_JOB;
  if (REQUEST_TYPES.has(type)) return REQUEST;
  // The synchronous functions of `node:crypto` and `node:zlib` create the same resources, but never call back.
  if (type.endsWith('REQUEST')) return { isPending: () => typeof resource.ondone === 'function' };
  if (type === 'ZLIB') return { isPending: () => Boolean(resource.buffer), isReusable: true };
  return undefined;
}

/**
 * @param {any} timer A timeout, an interval or an immediate.
 * @returns {Operation | undefined}
 */
function timerOperation(timer) {
  if (timer._repeat || timer._idleTimeout > MAX_TIMER_DELAY_MS) return undefined;
  return { isPending: () => !timer._destroyed && timer.hasRef(), delay: timer._idleTimeout, due: undefined };
}

module.exports = { operationFor, realTime };
