// Blocks the thread, for the two cases in which the application must not continue.
'use strict';

/** @param {number} milliseconds */
function block(milliseconds) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
}

/** Ends the process without running the application's handlers. */
function kill() {
  process.kill(process.pid, 'SIGKILL');
}

module.exports = { block, kill };
