// Tracks which command, if any, the running code belongs to.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');
const { setTimeout } = require('node:timers');
const { Command } = require('./command.cjs');
const { stackIncludes } = require('./stack.cjs');

/** @typedef {import('./command.cjs').Context} Context */

/** Real time after its end for which a command's remaining work still gets its values. */
const GRACE_PERIOD_MS = 10_000;
/** Commands expire in batches, which is cheaper than a timer for each. */
const EXPIRY_BATCH_MS = 250;

/** @type {AsyncLocalStorage<Context | undefined>} */
const storage = new AsyncLocalStorage();
let liveCommands = 0;
/** Whether any command's work keeps its mark after the grace period. */
let hasLastingMarks = false;
/** @type {Command | undefined} */
let latestCommand;
/** @type {Set<Command>} */
const commandsInFlight = new Set();
/** It only counts its commands, so that the garbage collector can free them while that is still cheap. */
let expiryBatch = { size: 0, hasEnded: false };

/** Returns the context of the running code, or `undefined` if the code gets the real clock and randomness. */
function currentContext() {
  const context = inheritedContext();
  return context === undefined || context.command.expired || isImporting(context) ? undefined : context;
}

/** Returns the context that the running code's calls belong to. From generator 8 on, that outlasts the command's values. */
function callingContext() {
  const context = hasLastingMarks ? storage.getStore() : undefined;
  if (!context?.command.keepsMark) return currentContext();
  return isImporting(context) ? undefined : context;
}

/** Returns the context of running code that has a command's mark, but no longer its values. */
function lateContext() {
  const context = hasLastingMarks ? storage.getStore() : undefined;
  return context?.isLate || context?.command.expired ? callingContext() : undefined;
}

/**
 * Node.js evaluates an ES module in the context of the first `import()`, and has no hook around the evaluation.
 *
 * @param {Context} context
 */
function isImporting(context) {
  return context.command.mayImport && stackIncludes('node:internal/modules/esm/module_job');
}

/** Returns whether any code can have a command's values or its mark. */
function isTracking() {
  return liveCommands > 0 || hasLastingMarks;
}

/** Returns the context whose values asynchronous work would inherit, even where `currentContext` ignores it. */
function inheritedContext() {
  const context = liveCommands === 0 ? undefined : storage.getStore();
  return context?.isLate ? undefined : context;
}

/**
 * Calls a function in a context, or outside any command if the context is `undefined`.
 *
 * @param {Context | undefined} context
 * @param {Function} callback
 * @param {unknown} receiver
 * @param {ArrayLike<unknown>} args
 * @returns {any}
 */
function runIn(context, callback, receiver, args) {
  if (!isTracking() || storage.getStore() === context) return Reflect.apply(callback, receiver, args);
  return storage.run(context, Reflect.apply, callback, receiver, args);
}

/**
 * Binds a function to the current context, which may be "no command".
 *
 * @param {unknown} callback Any other value is returned unchanged.
 */
function bind(callback) {
  if (typeof callback !== 'function') return callback;
  const context = callingContext();
  // A proxy keeps the arity and the kind of function, by which callback libraries choose a calling convention.
  return new Proxy(callback, { apply: (target, receiver, args) => runIn(context, target, receiver, args) });
}

/**
 * @param {number} version
 * @param {string} position
 * @param {number} time
 * @param {Buffer} entropy
 */
function beginCommand(version, position, time, entropy) {
  liveCommands += 1;
  const command = new Command(version, position, time, entropy);
  if (!command.isRead) latestCommand = command;
  hasLastingMarks ||= command.keepsMark;
  commandsInFlight.add(command);
  return command;
}

/**
 * Starts the grace period of a command that has ended. The work that a read leaves behind gets none.
 *
 * @param {Command} command
 */
function endCommand(command) {
  if (!commandsInFlight.delete(command)) return;
  command.response = undefined;
  command.endedAt = Math.max(command.context.clock.instant.time, command.latestTime);
  command.gracePeriod = command.isRead ? { hasEnded: true } : expiryBatch;
  if (++expiryBatch.size === 1) runIn(undefined, startTimer, undefined, [closeBatch, EXPIRY_BATCH_MS]);
}

function closeBatch() {
  const batch = expiryBatch;
  expiryBatch = { size: 0, hasEnded: false };
  startTimer(() => {
    batch.hasEnded = true;
    liveCommands -= batch.size;
    // Before Node.js 24, an enabled storage slows down every promise, including those of reads.
    if (!isTracking()) storage.disable();
  }, GRACE_PERIOD_MS);
}

/**
 * @param {() => void} callback
 * @param {number} delay
 */
function startTimer(callback, delay) {
  setTimeout(callback, delay).unref();
}

/** Records that an ES module was loaded. One request may load the module that a concurrent command then evaluates. */
function noteImport() {
  for (const command of [...commandsInFlight, latestCommand, storage.getStore()?.command]) {
    if (command !== undefined) command.mayImport = true;
  }
}

module.exports = {
  beginCommand, bind, callingContext, currentContext, endCommand, inheritedContext, isTracking, lateContext, noteImport, runIn,
};
