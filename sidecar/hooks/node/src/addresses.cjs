// Knows the addresses that lead to the application's own class. `crds/wire/src/hook.rs` specifies their sources.
'use strict';

const { readFileSync } = require('node:fs');
const path = require('node:path');

const FILE = path.join(__dirname, '../addresses');
const LOOPBACK = /^(?:127\.0\.0\.1|::1)(?=:\d+$)/;

/** @type {Set<string> | undefined} */
let known;

/**
 * Only a command may ask, because the sidecar may not have written its file before the first one.
 *
 * @param {string} authority A host and its port, unless that is 80.
 */
function isOwnClass(authority) {
  known ??= new Set(`${readFile()},${process.env.DECREE_CLASS_ADDRESSES ?? ''}`.split(',').map(normalize));
  return known.has(normalize(/:\d+$/.test(authority) ? authority : `${authority}:80`));
}

/** @param {string} address */
function normalize(address) {
  return address.trim().toLowerCase().replace(/[[\]]|\.(?=:\d+$)/g, '').replace(LOOPBACK, 'localhost');
}

function readFile() {
  try {
    return readFileSync(FILE, 'latin1');
  } catch {
    return ''; // An older sidecar writes none.
  }
}

module.exports = { isOwnClass };
