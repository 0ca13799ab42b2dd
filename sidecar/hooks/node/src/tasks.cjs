// Names the task that makes a call, so that the sidecar can tell parallel calls apart that have equal requests.
//
// A task is a branch. `Promise.all([fetch(url, a), fetch(url, b)])` has only one, so equal calls that a branch starts before
// the next microtask are numbered too. A longer count would depend on the order in which results arrive.
'use strict';

const { originOf } = require('./targets.cjs');

/**
 * The calls since the last microtask, by their branch, method and URL.
 *
 * @type {Map<string, number>}
 */
const started = new Map();

/**
 * @param {import('./command.cjs').Context} context
 * @param {string} method
 * @param {import('./targets.cjs').Target} target
 */
function nextTask(context, method, target) {
  const task = context.generator.identity();
  const key = `${task} ${method} ${originOf(target)}${target.path}`;
  if (started.size === 0) queueMicrotask(() => started.clear());
  const earlier = started.get(key) ?? 0;
  started.set(key, earlier + 1);
  return earlier === 0 ? task : `${task}.${earlier}`;
}

module.exports = { nextTask };
