// Parses the `decree-hook` request header.
'use strict';

const { timingSafeEqual } = require('node:crypto');
const { GENERATOR_VERSIONS } = require('./generator.cjs');

const HEADER_NAME = 'decree-hook';
const COMMAND_FIELDS = new RegExp(`^(${GENERATOR_VERSIONS.join('|')}) (\\d+|load) (\\d{1,15}) ([0-9a-fA-F]{64})$`);

/** @typedef {'probe' | { version: number, position: string, time: number, entropy: Buffer }} Instruction */

/**
 * Returns what the sidecar asks for, or `undefined` if the value is not authentic or not understood.
 *
 * @param {string} value
 * @param {Buffer} token
 * @returns {Instruction | undefined}
 */
function parseHeader(value, token) {
  if (value[token.length] !== ' ') return undefined;
  if (!timingSafeEqual(Buffer.from(value.slice(0, token.length), 'latin1'), token)) return undefined;
  const fields = value.slice(token.length + 1);
  if (fields === 'probe') return 'probe';
  const match = COMMAND_FIELDS.exec(fields);
  if (match === null) return undefined;
  return { version: Number(match[1]), position: match[2], time: Number(match[3]), entropy: Buffer.from(match[4], 'hex') };
}

module.exports = { HEADER_NAME, parseHeader };
