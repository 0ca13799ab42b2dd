// Keeps repeatable values out of the nonces of signatures, because a known or repeated nonce reveals the private key.
//
// Node.js signs in native code, with real randomness. elliptic and noble hash the key and the message into the nonce.
'use strict';

const { code } = require('./rewrite.cjs');
const { RUNTIME } = require('./runtime.cjs');
const { requestingFile } = require('./tracers.cjs');

/** Packages whose nonces are plain random values. The list is part of the stored format. */
const SIGNER = /\/node_modules\/(?:jsrsasign|sm-crypto|sm-crypto-v2)\//;

/**
 * Libraries that include jsbn's generator, such as jsrsasign 11.1.0, seed it from `Math.random` as they load. Start-up's
 * sequence is public. The draws remain, so that the application's later values do not shift.
 *
 * @type {import('./rewrite.cjs').Rule[]}
 */
const SIGNER_RULES = ['65536 * Math.random', '65536*Math.random'].map((marker) => ({
  marker,
  pattern: () => code`<value> = Math\.floor\(65536 \* Math\.random\(\)\)(?= [;,] ID\[ID\+\+\] = <value> >>> 8)`,
  rewrite: (text) => `${text}^${RUNTIME}.realInteger(65536)`,
}));

/** Until a signer is loaded, no draw pays for inspecting the stack. */
let hasSigner = false;

/** @param {string} file A module that is being loaded. */
function noteSigner(file) {
  hasSigner ||= SIGNER.test(file);
}

/**
 * Returns whether the calling code needs real randomness although it runs in a command.
 *
 * @param {import('./command.cjs').Context} context
 */
function mayDrawNonce(context) {
  return hasSigner && context.command.has('signatureNonces') && SIGNER.test(requestingFile(context.command));
}

module.exports = { SIGNER_RULES, mayDrawNonce, noteSigner };
