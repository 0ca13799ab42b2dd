// Passes on what only the caller of `fetch` shows: its task and its signal. undici sends the request some microtasks later.
'use strict';

const { patch } = require('./patch.cjs');
const { reachesUpstream } = require('./routing.cjs');
const { fetchTarget } = require('./targets.cjs');
const { nextTask } = require('./tasks.cjs');
const { deadlinesOf, pauseDeadlines } = require('./time-limits.cjs');
const { runIn } = require('./tracking.cjs');
const { recordingContext } = require('./traffic.cjs');

/** @typedef {{ task: string, deadlines: import('./time-limits.cjs').Deadline[] }} FetchCall */

function hookFetchCalls() {
  if (!('fetch' in globalThis)) return;
  patch(globalThis, 'fetch', (fetch) => function (...args) {
    const [resource, options] = args;
    const context = recordingContext()?.copy();
    const target = context && fetchTarget(resource);
    if (context === undefined || target === undefined || !reachesUpstream(target)) return fetch.apply(this, args);

    const method = String(options?.method ?? resource.method ?? 'GET').toUpperCase();
    const deadlines = deadlinesOf(options?.signal);
    context.call = { task: nextTask(context, method, target), deadlines };
    const result = runIn(context, fetch, this, args);
    if (deadlines.length === 0) return result;
    return result.catch((/** @type {any} */ error) => {
      // `fetch` wraps the error of a request, but not the reason of a signal.
      throw deadlines.some(({ reason }) => reason === error?.cause) ? error.cause : error;
    }).finally(pauseDeadlines(deadlines));
  });
}

module.exports = { hookFetchCalls };
