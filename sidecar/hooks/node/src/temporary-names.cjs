// Makes the names of `fs.mkdtemp` equal in all replicas, because such a name can end up in a call or in the state.
'use strict';

const fs = require('node:fs');
const { forCaller } = require('./callers.cjs');
const { patch } = require('./patch.cjs');
const { callerContext } = require('./tracers.cjs');

/** These are part of the stored format. */
const ALPHABET = 'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789';
const SUFFIX_LENGTH = 6;
const MODE = 0o700;

const { mkdirSync } = fs;

function hookTemporaryNames() {
  patch(fs, 'mkdtempSync', (real) => (prefix, options) => createDirectory(prefix, options) ?? real(prefix, options));
  patch(fs.promises, 'mkdtemp', (real) => async (prefix, options) => createDirectory(prefix, options) ?? real(prefix, options));
  patch(fs, 'mkdtemp', (real) => (prefix, ...rest) => {
    const callback = rest.at(-1);
    const directory = typeof callback === 'function' ? createDirectory(prefix, rest.at(-2)) : undefined;
    return directory === undefined ? real(prefix, ...rest) : process.nextTick(callback, null, directory);
  });
}

/**
 * Returns `undefined` if Node.js should choose the name.
 *
 * @param {unknown} prefix
 * @param {any} options
 */
function createDirectory(prefix, options) {
  const context = callerContext();
  const encoding = typeof options === 'string' ? options : options?.encoding ?? 'utf8';
  if (!context?.command.has('temporaryNames') || typeof prefix !== 'string' || !/^utf-?8$/i.test(encoding)) return undefined;
  let directory = prefix;
  for (const byte of forCaller(context).generator.draw('temporary', SUFFIX_LENGTH)) directory += ALPHABET[byte % ALPHABET.length];
  try {
    mkdirSync(directory, MODE);
    return directory;
  } catch {
    // Another copy or an earlier attempt has that name. For any other cause, Node.js reports its usual error.
    return undefined;
  }
}

module.exports = { hookTemporaryNames };
