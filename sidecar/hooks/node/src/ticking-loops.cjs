// Reports a loop that spins because the monotonic clock has moved to the epoch.
//
// A loop that adds its period to a deadline from start-up is then decades behind, and starts every timer without a delay.
'use strict';

const { basename } = require('node:path');
const { realTime } = require('./operations.cjs');
const { report } = require('./report.cjs');
const { fileOf } = require('./stack.cjs');

/** A loop spins if it starts this many consecutive timers without a delay within `WINDOW_MS`. */
const MIN_TICKS = 1_000;
const WINDOW_MS = 10_000;
/** Finding a caller is slow, and the clock never moves under an earlier generator. */
const MAX_EARLY_READS = 10_000;
const MAX_SITES = 1_000;

let earlyReads = 0;
/**
 * The files that read the clock before it moved.
 *
 * @type {Set<string>}
 */
const earlyFiles = new Set();
/**
 * By the file and line that read the clock before each timer.
 *
 * @type {Map<string, { ticks: number, since: number }>}
 */
const streaks = new Map();
/**
 * Where the running callback has read the clock, if that was in one of `earlyFiles`.
 *
 * @type {NodeJS.CallSite | undefined}
 */
let latestRead;

/** @param {() => NodeJS.CallSite | undefined} findCaller Returns the code that reads the clock before it has moved. */
function noteEarlyRead(findCaller) {
  if (earlyReads === MAX_EARLY_READS) return;
  earlyReads += 1;
  const caller = findCaller();
  if (caller !== undefined) earlyFiles.add(fileOf(caller));
}

/** @param {NodeJS.CallSite} caller Code outside a command that reads the clock after it has moved. */
function noteLateRead(caller) {
  if (!earlyFiles.has(fileOf(caller))) return;
  if (latestRead === undefined) queueMicrotask(() => (latestRead = undefined));
  latestRead = caller;
}

/** @param {unknown} delay That of a timer which is being started. */
function noteTimer(delay) {
  if (latestRead === undefined) return;
  const site = `${basename(fileOf(latestRead))}:${latestRead.getLineNumber()}`;
  latestRead = undefined;
  if (typeof delay !== 'number' || delay > 0) {
    streaks.delete(site);
    return;
  }
  if (streaks.size >= MAX_SITES) streaks.clear();
  const streak = streaks.get(site) ?? { ticks: 0, since: realTime() };
  streaks.set(site, streak);
  streak.ticks += 1;
  if (streak.ticks < MIN_TICKS) return;
  streaks.delete(site);
  if (realTime() - streak.since > WINDOW_MS) return;
  report('clock-jump-loop', `The loop at ${site} reads the monotonic clock and runs without a pause. That clock jumps `
    + "forward at a process's first command, so a deadline from start-up never catches up. Use setInterval, or compute "
    + 'each deadline from the current time.');
}

module.exports = { noteEarlyRead, noteLateRead, noteTimer };
