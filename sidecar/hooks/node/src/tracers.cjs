// Keeps tracers out of a command, so that adding or removing one does not change a replay.
//
// From generator 2 on, a tracer's own code gets the real clock and real randomness. A tracer may load before the hook, so
// it is recognized by the caller's file. These patterns are part of the stored format.
'use strict';

const { readTime } = require('./read-clock.cjs');
const { callerFile } = require('./stack.cjs');
const { currentContext } = require('./tracking.cjs');

const TRACER = packages(
  '@datadog', '@langfuse', '@newrelic', '@opentelemetry', '@sentry',
  'dd-trace', 'elastic-apm-node', 'langfuse', 'langfuse-core', 'newrelic',
);
/** Code that draws for its caller. It includes the tracers' wrappers, whose target may be `randomBytes` itself. */
const INTERMEDIARY = packages(
  'uuid', 'nanoid', 'dc-polyfill', '@opentelemetry/api', '@opentelemetry/context-async-hooks',
  'dd-trace/packages/datadog-(?:core|shimmer|instrumentations/src/(?:crypto.js|helpers))',
  'newrelic/lib/(?:shim|instrumentation/core|context-manager|transaction/tracer)',
);
/** Not all of Node.js: what `fetch` draws is the application's, even if a tracer wraps it. */
const NODE_INTERMEDIARY = /^node:(?:crypto|internal\/crypto\/)/;
/** Next.js replaces `Date` and the random functions with wrappers. */
const NEXT_WRAPPERS = '/node_modules/next/dist/server/node-environment-extensions/';
/** It includes the frame of `requestingFile`. */
const CALLER_DEPTH = 17;

/** Whether a tracer was loaded before the hook, and so could not be adapted. */
const isTracerPreloaded = Object.keys(require.cache).some(isTracer);
/** Until a tracer is loaded, no draw pays for inspecting the stack. */
let isTraced = false;

/** @param {string[]} paths */
function packages(...paths) {
  return new RegExp(`/node_modules/(?:${paths.join('|')})(?:/|$)`);
}

/** @param {string} file A module that is being loaded. */
function noteTracer(file) {
  isTraced ||= isTracer(file);
}

/** @param {string} file */
function isTracer(file) {
  return TRACER.test(file) && !INTERMEDIARY.test(file);
}

/** @param {string} file */
function isIntermediary(file) {
  return file.startsWith(`${__dirname}/`) || NODE_INTERMEDIARY.test(file) || INTERMEDIARY.test(file);
}

/**
 * Returns whether a file holds wrappers of Next.js that the command's generator treats as intermediaries.
 *
 * @param {string} file
 * @param {import('./command.cjs').Command} command
 */
function isNextWrapper(file, command) {
  return command.has('nextWrappers') && file.includes(NEXT_WRAPPERS);
}

/**
 * Returns the file of the code that asks for the time or for a random value.
 *
 * @param {import('./command.cjs').Command} command
 */
function requestingFile(command) {
  return callerFile((file) => isIntermediary(file) || isNextWrapper(file, command), CALLER_DEPTH);
}

/** Returns the context whose clock and randomness the calling code gets. */
function callerContext() {
  const context = currentContext();
  if (context === undefined || !isTraced || !context.command.has('realTracers')) return context;
  return TRACER.test(requestingFile(context.command)) ? undefined : context;
}

/** Reads the clock of the command or of a client's read. Returns `undefined` if the caller should use the real one. */
function wallTime() {
  const context = callerContext();
  if (context !== undefined) return context.clock.now();
  const shown = readTime();
  if (shown === undefined || !isTraced) return shown;
  const file = callerFile((file) => isIntermediary(file) || file.includes(NEXT_WRAPPERS), CALLER_DEPTH);
  return TRACER.test(file) ? undefined : shown;
}

module.exports = {
  callerContext, isIntermediary, isNextWrapper, isTracer, isTracerPreloaded, noteTracer, packages, requestingFile, wallTime,
};
