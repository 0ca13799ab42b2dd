// Lists the handlers that have not ended, and holds the commands that they block.
'use strict';

const { clearTimeout, setTimeout } = require('node:timers');
const { recordEnd, recordStart } = require('./handler-table.cjs');
const { noteTimerDelay } = require('./leftover-timers.cjs');
const { realTime } = require('./operations.cjs');
const { warn } = require('./report.cjs');
const { Work } = require('./work.cjs');

const MAX_LISTED = 16;
const MAX_HANDLERS = 4_096;
const MAX_TIMER_DELAY_MS = 2 ** 31 - 1;

/** @typedef {import('./header.cjs').Conditions} Conditions */

/**
 * One attempt at a command. A retry has the same label, but is another handler.
 *
 * @typedef {object} Handler
 * @property {string} label
 * @property {string} key
 * @property {boolean} isReleased
 * @property {Work} work
 * @property {number} [blockingSince] The real time at which it first blocked a command.
 */

/**
 * @typedef {object} HeldCommand
 * @property {Conditions} conditions
 * @property {(work: Work | undefined) => void} proceed
 * @property {NodeJS.Timeout} timer
 */

/**
 * The oldest is first.
 *
 * @type {Set<Handler>}
 */
const running = new Set();
/**
 * In the order of arrival. Each has an open connection.
 *
 * @type {Set<HeldCommand>}
 */
const held = new Set();
let hasReportedOverflow = false;

/**
 * @param {Handler} handler
 * @param {string} key
 */
function blocks(handler, key) {
  return !handler.isReleased && (handler.key === key || handler.key === '*' || key === '*');
}

/** @param {string} key That of a command which is ready to start. */
function isBlocked(key) {
  for (const handler of running) {
    if (!blocks(handler, key)) continue;
    handler.blockingSince ??= realTime();
    return true;
  }
  return false;
}

/** @param {Conditions} conditions */
function mustWait({ key, wait }) {
  return wait !== 'release' && isBlocked(key);
}

/** @param {string} [key] Lists only the handlers that block this key. */
function runningLabels(key) {
  const labels = [];
  for (const handler of running) {
    if (key === undefined || blocks(handler, key)) labels.push(handler.label);
    if (labels.length === MAX_LISTED) break;
  }
  return labels;
}

/**
 * Starts the handler of a command that need not wait. Returns its work, unless it is not tracked.
 *
 * @param {Conditions} conditions
 */
function admit({ label, key, wait }) {
  if (wait === 'release') {
    for (const handler of running) handler.isReleased ||= blocks(handler, key);
  }
  const work = label === undefined ? undefined : track(label, key);
  if (wait === 'release') admitHeld();
  return work;
}

/**
 * @param {string} label
 * @param {string} key
 */
function track(label, key) {
  if (running.size >= MAX_HANDLERS) forgetOldest();
  const work = new Work(() => {
    remove(handler);
    if (handler.blockingSince !== undefined && work.onlyTimersSince !== undefined) {
      noteTimerDelay(work.route, Math.max(handler.blockingSince, work.onlyTimersSince));
    }
    admitHeld();
  });
  /** @type {Handler} */
  const handler = { label, key, isReleased: false, work };
  running.add(handler);
  recordStart(label, key);
  return work;
}

/** @param {Handler} handler */
function remove(handler) {
  if (running.delete(handler)) recordEnd(handler.label, handler.work.hasFailed);
}

/**
 * A worker may exit between a handler's last step and the check that finds it finished. The sidecar would rebuild the pod.
 *
 * @param {number} exitCode After a failure, the running callback may have been cut short.
 */
function endHandlersAtExit(exitCode) {
  if (exitCode !== 0) return;
  for (const handler of running) {
    if (handler.work.canExit()) remove(handler);
  }
}

/** Handlers that have not responded are kept, because the sidecar limits their number. */
function forgetOldest() {
  for (const handler of running) {
    if (!handler.work.hasResponded) continue;
    if (!hasReportedOverflow) {
      warn(`${MAX_HANDLERS} handlers have not ended, so the hook stops waiting for the oldest. `
        + 'Check for a route that awaits something endless after its response.');
    }
    hasReportedOverflow = true;
    handler.work.abandon();
    remove(handler);
    return;
  }
}

/**
 * Holds a command that must wait. Returns a function that drops it, if it is still held.
 *
 * @param {Conditions} conditions
 * @param {(work: Work | undefined) => void} proceed Called once the command is admitted.
 * @param {(labels: string[]) => void} expire Called with the blocking handlers when the wait is over.
 */
function hold(conditions, proceed, expire) {
  // Even a wait of 0 lasts until the next turn of the event loop. A handler that left no work has ended by then.
  const timer = setTimeout(() => {
    admitHeld();
    if (held.delete(command)) expire(runningLabels(conditions.key));
  }, Math.min(Number(conditions.wait), MAX_TIMER_DELAY_MS));
  const command = { conditions, proceed, timer };
  held.add(command);
  return () => drop(command);
}

/** @param {HeldCommand} command */
function drop(command) {
  held.delete(command);
  clearTimeout(command.timer);
}

function admitHeld() {
  for (const command of held) {
    if (isBlocked(command.conditions.key)) continue;
    drop(command);
    command.proceed(admit(command.conditions));
  }
}

module.exports = { admit, endHandlersAtExit, hold, mustWait, runningLabels };
