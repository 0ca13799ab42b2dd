// Inspects the call stack. This is slow, so callers first rule out the common case.
'use strict';

/**
 * Returns whether one of the innermost synchronous frames is in a file whose name starts with `prefix`.
 *
 * @param {string} prefix
 * @param {number} depth
 */
function stackIncludes(prefix, depth = Infinity) {
  return findFile((file) => file.startsWith(prefix), depth, stackIncludes) !== '';
}

/**
 * Returns the file of the innermost synchronous frame that is not skipped, or an empty string.
 *
 * @param {(file: string) => boolean} skip
 * @param {number} depth
 */
function callerFile(skip, depth) {
  return findFile((file) => !skip(file), depth, callerFile);
}

/**
 * @param {(file: string) => boolean} matches
 * @param {number} depth
 * @param {Function} start The search begins at this function's caller.
 */
function findFile(matches, depth, start) {
  for (const frame of captureFrames(depth, start)) {
    const file = fileOf(frame);
    if (file !== '' && matches(file)) return file;
  }
  return '';
}

/**
 * Returns an empty string for a built-in function, and for one that only awaits the running code.
 *
 * @param {NodeJS.CallSite} frame
 */
function fileOf(frame) {
  if (frame.isAsync()) return '';
  return frame.isEval() ? 'eval' : frame.getFileName() ?? '';
}

/**
 * @param {number} depth
 * @param {Function} start The first frame is that of this function's caller.
 * @returns {NodeJS.CallSite[]}
 */
function captureFrames(depth, start) {
  const { prepareStackTrace, stackTraceLimit } = Error;
  Error.prepareStackTrace = (_, frames) => frames;
  Error.stackTraceLimit = depth;
  try {
    /** @type {{ stack?: unknown }} */
    const trace = {};
    Error.captureStackTrace(trace, start);
    // While V8 formats another stack, it returns text.
    return Array.isArray(trace.stack) ? trace.stack : [];
  } finally {
    Error.prepareStackTrace = prepareStackTrace;
    Error.stackTraceLimit = stackTraceLimit;
  }
}

module.exports = { callerFile, captureFrames, fileOf, stackIncludes };
