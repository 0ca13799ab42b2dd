// Makes `performance.now` and `process.hrtime` follow log time, from generator 5 on. This is part of the stored format.
//
// A command's monotonic clock counts from the Unix epoch, the only origin that all replicas share. A read compares its
// clock with values that commands stored, so it needs the same origin. A process learns its generator only from a
// command. It therefore keeps its own origin until its first such command, and then moves to the epoch for good.
//
// Infrastructure always gets the real clock.
'use strict';

const { isInfrastructure } = require('./infrastructure.cjs');
const { patch } = require('./patch.cjs');
const { MAX_STALL_MS, Polling } = require('./polling.cjs');
const { warn } = require('./report.cjs');
const { captureFrames, fileOf } = require('./stack.cjs');
const { noteEarlyRead, noteLateRead } = require('./ticking-loops.cjs');
const { currentContext, inheritedContext } = require('./tracking.cjs');

const NANOSECONDS_PER_SECOND = 1_000_000_000n;

// This module loads before the clocks are replaced.
const realWallTime = Date.now;
const realTime = performance.now.bind(performance);

/**
 * What to add to the real monotonic clock to count from the epoch, in milliseconds. `undefined` before the move.
 *
 * @type {number | undefined}
 */
let offset;
/** @type {WeakMap<import('./command.cjs').Clock, Polling>} */
const pollings = new WeakMap();
/** @type {WeakSet<import('./command.cjs').Command>} */
const stalledCommands = new WeakSet();

function hookMonotonicClock() {
  const prototype = Object.getPrototypeOf(performance);
  patch(prototype, 'now', (real) => function now() {
    return callerFollows(now) ? milliseconds() : real.call(this);
  });
  // Programs add the two to get a precise wall clock.
  const realOrigin = /** @type {() => number} */ (Object.getOwnPropertyDescriptor(prototype, 'timeOrigin')?.get);
  Object.defineProperty(prototype, 'timeOrigin', {
    get: function timeOrigin() {
      return callerFollows(timeOrigin) ? 0 : realOrigin.call(this);
    },
  });
  patch(process.hrtime, 'bigint', (real) => function bigint() {
    return callerFollows(bigint) ? nanoseconds() : real();
  });
  patch(process, 'hrtime', (real) => function hrtime(start) {
    // This also validates the argument.
    const realResult = real(start);
    return callerFollows(hrtime) ? secondsAndNanosecondsSince(start ?? [0, 0]) : realResult;
  });
}

/**
 * Moves the clock outside commands to the epoch, and keeps it from showing less than a command's log time.
 *
 * @param {import('./command.cjs').Command} command A command that is about to run.
 */
function alignMonotonicClock(command) {
  if (!command.has('monotonicClock')) return;
  const real = realTime();
  offset = Math.max(offset ?? realWallTime() - real, command.latestTime - real);
}

function countsFromEpoch() {
  return offset !== undefined;
}

/** @param {Function} entry The replacement that was called. */
function callerFollows(entry) {
  if (offset === undefined) {
    noteEarlyRead(() => captureFrames(1, entry)[0]);
    return false;
  }
  const [frame] = captureFrames(1, entry);
  if (frame === undefined) return true;
  if (isInfrastructure(fileOf(frame))) return false;
  if (inheritedContext() === undefined) noteLateRead(frame);
  return true;
}

/** Reads the clock of the application's code. */
function milliseconds() {
  const context = currentContext();
  if (!context?.command.has('monotonicClock')) return realTime() + (offset ?? 0);
  const { clock, command } = context;
  const polling = pollings.get(clock) ?? new Polling(!command.isInLog);
  pollings.set(clock, polling);
  clock.wake();
  clock.wasRead = true;
  const time = polling.read(clock.instant.shownTime(), realTime());
  if (polling.isStalled() && !stalledCommands.has(command)) {
    stalledCommands.add(command);
    warn(`command ${command.position} has polled the monotonic clock for ${MAX_STALL_MS / 1000} s, so that clock now `
      + 'includes real time. Replicas diverge if the command stores or returns a duration.');
  }
  return time;
}

function nanoseconds() {
  const time = milliseconds();
  const whole = Math.floor(time);
  return BigInt(whole) * 1_000_000n + BigInt(Math.round((time - whole) * 1e6));
}

/** @param {[number, number]} start */
function secondsAndNanosecondsSince([startSeconds, startNanoseconds]) {
  const time = nanoseconds();
  const seconds = Number(time / NANOSECONDS_PER_SECOND) - startSeconds;
  const rest = Number(time % NANOSECONDS_PER_SECOND) - startNanoseconds;
  return rest < 0 ? [seconds - 1, rest + 1e9] : [seconds, rest];
}

module.exports = { alignMonotonicClock, countsFromEpoch, hookMonotonicClock };
