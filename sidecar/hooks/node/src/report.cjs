// Writes the hook's warnings to the application's standard error.
'use strict';

const { writeSync } = require('node:fs');

/** @param {string} message */
function warn(message) {
  try {
    writeSync(2, `decree: warning: ${message}\n`);
  } catch {
    // Standard error is closed or full.
  }
}

module.exports = { warn };
