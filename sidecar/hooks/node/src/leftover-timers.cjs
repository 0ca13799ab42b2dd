// Reports a route whose handlers delay later commands with nothing but a timer, such as the loser of a `Promise.race`.
'use strict';

const { realTime } = require('./operations.cjs');
const { report } = require('./report.cjs');

const MIN_DELAY_MS = 200;
/** This many delays cause a report, if no pause between them is longer than `MAX_PAUSE_MS`. */
const MIN_DELAYS = 3;
const MAX_PAUSE_MS = 60_000;
const MAX_ROUTE_LENGTH = 120;

let delays = 0;
let latestAt = 0;

/**
 * Call this when a handler that blocked a command ends.
 *
 * @param {string} route The method and the target of its request.
 * @param {number} since The real time from which the command has waited only for timers.
 */
function noteTimerDelay(route, since) {
  const now = realTime();
  if (now - since < MIN_DELAY_MS) return;
  delays = now - latestAt > MAX_PAUSE_MS ? 1 : delays + 1;
  latestAt = now;
  if (delays < MIN_DELAYS) return;
  // The query may hold a secret.
  const name = route.split('?', 1)[0].slice(0, MAX_ROUTE_LENGTH);
  report('leftover-timer', `${name} leaves a timer running after its response, which delayed the next command by `
    + `${Math.round(now - since)} ms. If the timer changes no state, cancel it with clearTimeout, or list the route in `
    + 'app.deterministic.detached. Otherwise do its work before responding.');
}

module.exports = { noteTimerDelay };
