// Writes the hook's warnings to the application's standard error, and passes some of them to the sidecar.
'use strict';

const { chmodSync, renameSync, writeFileSync, writeSync } = require('node:fs');
const path = require('node:path');
const { THIS_PROCESS } = require('./identity.cjs');
const { realTime } = require('./operations.cjs');

const STATUS_DIRECTORY = path.join(__dirname, '../status');
const REPEAT_INTERVAL_MS = 60_000;

/**
 * When each kind of warning was last reported.
 *
 * @type {Map<string, number>}
 */
const reportedAt = new Map();

/** @param {string} message */
function warn(message) {
  try {
    writeSync(2, `decree: warning: ${message}\n`);
  } catch {
    // Standard error is closed or full.
  }
}

/**
 * Shows a warning in the agent's status, which drops it some time after the last call. Only the first call prints it.
 *
 * @param {string} kind Lowercase letters and hyphens.
 * @param {string} message One line of at most 500 characters.
 */
function report(kind, message) {
  const previous = reportedAt.get(kind);
  if (previous === undefined) warn(message);
  else if (realTime() - previous < REPEAT_INTERVAL_MS) return;
  reportedAt.set(kind, realTime());
  writeStatus(`warning-${kind}`, message);
}

/**
 * Writes a file for the sidecar, which may run as another user.
 *
 * @param {string} name
 * @param {string} text
 * @param {'w' | 'a'} flag
 */
function writeStatus(name, text, flag = 'w') {
  const file = path.join(STATUS_DIRECTORY, name);
  try {
    writeFileSync(file, text, { flag });
    chmodSync(file, 0o644);
  } catch {
    // Another user's process may own the file.
  }
}

/**
 * The same in one step, so that the sidecar never reads a part of the text.
 *
 * @param {string} name
 * @param {string} text
 */
function replaceStatus(name, text) {
  const draft = `.${name}-${THIS_PROCESS}`;
  writeStatus(draft, text);
  try {
    renameSync(path.join(STATUS_DIRECTORY, draft), path.join(STATUS_DIRECTORY, name));
  } catch {
    // Another user's process may own the file.
  }
}

module.exports = { REPEAT_INTERVAL_MS, replaceStatus, report, warn, writeStatus };
