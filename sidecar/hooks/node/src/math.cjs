// Replaces `Math.random`: a fixed sequence during start-up, the command's during a command, and the real one otherwise.
'use strict';

const { isMainThread } = require('node:worker_threads');
const { forCaller } = require('./callers.cjs');
const { Generator } = require('./generator.cjs');
const { patch } = require('./patch.cjs');
const { readSeed } = require('./seed.cjs');
const { callerContext, isTracerPreloaded } = require('./tracers.cjs');
const { currentContext } = require('./tracking.cjs');

/** Programs draw floats by the million. A tracer that loads later is rewritten instead, which costs them nothing. */
const drawingContext = isTracerPreloaded ? callerContext : currentContext;

/** Tells child processes that start-up is over. Most never get a request, and would all repeat the fixed sequence. */
const STARTED_VARIABLE = 'DECREE_HOOK_STARTED';

/** @type {Generator | undefined} */
let startupGenerator;

function hookMathRandom() {
  if (isMainThread && process.env[STARTED_VARIABLE] === undefined) startupGenerator = new Generator(readSeed);
  patch(Math, 'random', (realRandom) => {
    /** @returns {number} */
    const random = () => commandFloat(random) ?? realRandom();
    return random;
  });
}

/**
 * Returns the next float of start-up or of the command, or `undefined` if the caller should use a real one.
 *
 * @param {Function} entry The replacement of `Math.random` that was called.
 */
function commandFloat(entry) {
  if (startupGenerator !== undefined) return startupGenerator.float();
  const context = drawingContext();
  return context && forCaller(context, entry).generator.float();
}

function endStartup() {
  if (startupGenerator === undefined) return;
  startupGenerator = undefined;
  process.env[STARTED_VARIABLE] = '1';
}

module.exports = { commandFloat, endStartup, hookMathRandom };
