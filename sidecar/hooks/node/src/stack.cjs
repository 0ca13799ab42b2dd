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
  const { prepareStackTrace, stackTraceLimit } = Error;
  let found = '';
  Error.prepareStackTrace = (_, frames) => frames.some((frame) => {
    found = frame.isEval() ? 'eval' : frame.getFileName() ?? '';
    return found !== '' && !frame.isAsync() && matches(found);
  });
  Error.stackTraceLimit = depth;
  try {
    /** @type {{ stack?: unknown }} */
    const trace = {};
    Error.captureStackTrace(trace, start);
    return trace.stack === true ? found : '';
  } finally {
    Error.prepareStackTrace = prepareStackTrace;
    Error.stackTraceLimit = stackTraceLimit;
  }
}

module.exports = { callerFile, stackIncludes };
