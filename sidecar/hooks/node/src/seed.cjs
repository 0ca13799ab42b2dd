// Reads the log's seed for the values of start-up.
'use strict';

const { existsSync, readFileSync } = require('node:fs');
const path = require('node:path');
const { block, kill } = require('./blocking.cjs');
const { ENTROPY_BYTES } = require('./generator.cjs');
const { warn } = require('./report.cjs');

const FILE = path.join(__dirname, '../seed');
const POLL_INTERVAL_MS = 20;
const MAX_POLLS = 30_000;

/** Waits until the sidecar has read the log. Returns zeros if the log has no seed. */
function readSeed() {
  for (let polls = 0; ; polls += 1) {
    const text = existsSync(FILE) ? readFileSync(FILE, 'latin1') : '';
    if (text !== '?') return text === '' ? Buffer.alloc(ENTROPY_BYTES) : Buffer.from(text, 'hex');
    if (polls === MAX_POLLS) {
      warn("exiting, because the sidecar has not read the log's start-up seed. See the sidecar's status.");
      kill();
    }
    block(POLL_INTERVAL_MS);
  }
}

module.exports = { readSeed };
