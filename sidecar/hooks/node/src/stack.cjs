// Inspects the call stack. This is slow, so callers first rule out the common case.
'use strict';

/**
 * Returns whether one of the innermost synchronous frames is in a file whose name starts with `prefix`.
 *
 * @param {string} prefix
 * @param {number} depth
 */
function stackIncludes(prefix, depth = Infinity) {
  const { prepareStackTrace, stackTraceLimit } = Error;
  Error.prepareStackTrace = (_, frames) => frames.some((frame) => !frame.isAsync() && frame.getFileName()?.startsWith(prefix));
  Error.stackTraceLimit = depth;
  try {
    /** @type {{ stack?: unknown }} */
    const trace = {};
    Error.captureStackTrace(trace, stackIncludes);
    return trace.stack === true;
  } finally {
    Error.prepareStackTrace = prepareStackTrace;
    Error.stackTraceLimit = stackTraceLimit;
  }
}

module.exports = { stackIncludes };
