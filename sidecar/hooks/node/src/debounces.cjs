// Reports a short debounce, which restarts its timer until the clock shows that its delay is over.
//
// The clock omits short waits, so that takes until their total is exceeded. Counting them for a debounce alone is not
// possible: a callback that polls for a lock with a deadline looks the same, and would get a time that depends on speed.
'use strict';

const { SHORT_WAITS_TOTAL_MS, SHORT_WAIT_MS } = require('./instant.cjs');
const { report } = require('./report.cjs');

/**
 * Call this when a timer's callback that kept reading the clock has not asked to run again.
 *
 * @param {import('./command.cjs').Command} command
 * @param {import('./instant.cjs').Instant} due The time of that last run.
 * @param {number} period
 */
function notePollingEnd(command, due, period) {
  const excess = due.shortWaits - SHORT_WAITS_TOTAL_MS;
  const hasClockJustMoved = excess > 0 && excess <= period;
  if (hasClockJustMoved) reportDebounce(command, period);
}

/**
 * Call this when an interval's callback has read the clock, and has replaced its timer. The debounce of RxJS does that
 * when a later command postpones it, and may then never reach the total.
 *
 * @param {import('./command.cjs').Command} command
 * @param {number} period
 */
function noteRescheduling(command, period) {
  if (command.endedAt !== undefined) reportDebounce(command, period);
}

/**
 * @param {import('./command.cjs').Command} command
 * @param {number} period
 */
function reportDebounce(command, period) {
  if (period > SHORT_WAIT_MS || !command.has('shortWaits') || !command.isInLog) return;
  report('debounce', `A debounce or similar timer of ${period} ms in command ${command.position} can take `
    + `${SHORT_WAITS_TOTAL_MS / 1000} s, because a command's clock omits waits of up to ${SHORT_WAIT_MS} ms. `
    + 'Replicas can diverge if it changes state after the response. Call the debounced function directly, or flush it '
    + 'before responding.');
}

module.exports = { notePollingEnd, noteRescheduling };
