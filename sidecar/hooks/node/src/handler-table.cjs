// Records running handlers in a file, from which the sidecar learns that one has ended, or has died with its process.
//
// `crds/wire/src/hook.rs` specifies the records.
'use strict';

const { constants, openSync, writeSync } = require('node:fs');
const path = require('node:path');
const { THIS_PROCESS } = require('./identity.cjs');
const { warn } = require('./report.cjs');

const FILE = path.join(__dirname, '../handlers');
const OFFSET = /^(\d{1,9})\./;

/** @type {number | undefined} */
let descriptor;
let hasWarned = false;

/**
 * @param {string} label
 * @param {string} key
 */
function recordStart(label, key) {
  write(label, `R ${THIS_PROCESS} ${key} ${label}\n`);
}

/**
 * @param {string} label
 * @param {boolean} hasFailed
 */
function recordEnd(label, hasFailed) {
  write(label, hasFailed ? 'E!' : 'E');
}

/**
 * @param {string} label One without an offset has no record.
 * @param {string} text
 */
function write(label, text) {
  const offset = OFFSET.exec(label)?.[1];
  if (offset === undefined) return;
  try {
    descriptor ??= openSync(FILE, constants.O_WRONLY);
    writeSync(descriptor, text, Number(offset), 'latin1');
  } catch (error) {
    if (!hasWarned) warn(`the hook cannot record its handlers (${error}). Check that the application can write to ${FILE}.`);
    hasWarned = true;
  }
}

module.exports = { recordEnd, recordStart };
