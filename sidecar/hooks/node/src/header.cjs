// Parses the `decree-hook` request header.
'use strict';

const { timingSafeEqual } = require('node:crypto');
const { GENERATOR_VERSIONS } = require('./capabilities.cjs');
const { THIS_PROCESS } = require('./identity.cjs');

const HEADER_NAME = 'decree-hook';
const PROBE_FIELDS = /^probe(?: (\S+))?$/;
const READ_FIELDS = /^clock (\d{1,15}) (\d{1,15})(?: (\S+))?$/;
const COMMAND_FIELDS = new RegExp(
  `^(${GENERATOR_VERSIONS.join('|')}) (\\d+|load|read) (\\d{1,15}) ([0-9a-fA-F]{64})(?: (\\S+) (\\S+) (\\S+) (\\d+|release))?$`,
);
const READ_FOR_THIS_PROCESS = `process ${THIS_PROCESS}`;

/**
 * The last four of a command's nine fields.
 *
 * @typedef {object} Conditions
 * @property {string} process
 * @property {string | undefined} label Absent if the handler is not tracked.
 * @property {string} key
 * @property {number | 'release'} wait
 */

/**
 * @typedef {object} CommandInstruction
 * @property {'command'} kind
 * @property {number} version
 * @property {string} position
 * @property {number} time
 * @property {Buffer} entropy
 * @property {Conditions | undefined} conditions
 * @property {string} [routes] The value of the request's `decree-hook-routes` header.
 */

/** @typedef {{ kind: 'read', clock: import('./read-clock.cjs').ReadClock }} ReadInstruction */
/** @typedef {{ kind: 'probe', process: string | undefined }} ProbeInstruction */
/** @typedef {CommandInstruction | ReadInstruction | ProbeInstruction | { kind: 'misdirected' }} Instruction */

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
  const read = READ_FIELDS.exec(fields);
  if (read !== null) {
    if (read[3] !== undefined && read[3] !== THIS_PROCESS) return { kind: 'misdirected' };
    return { kind: 'read', clock: { floor: Number(read[1]), lag: Number(read[2]), hasEnded: false } };
  }
  const match = COMMAND_FIELDS.exec(fields);
  if (match === null) {
    const probe = PROBE_FIELDS.exec(fields);
    return probe === null ? undefined : { kind: 'probe', process: probe[1] };
  }
  return {
    kind: 'command',
    version: Number(match[1]),
    position: match[2],
    time: Number(match[3]),
    entropy: Buffer.from(match[4], 'hex'),
    conditions: match[5] === undefined ? undefined : parseConditions(match.slice(5)),
  };
}

/**
 * @param {string[]} fields
 * @returns {Conditions}
 */
function parseConditions([process, label, key, wait]) {
  return { process, label: label === '-' ? undefined : label, key, wait: wait === 'release' ? wait : Number(wait) };
}

/**
 * Returns whether the value marks a read that is meant for another process.
 *
 * @param {string} value
 */
function namesOtherProcess(value) {
  return value !== READ_FOR_THIS_PROCESS && value.startsWith('process ');
}

module.exports = { HEADER_NAME, namesOtherProcess, parseHeader };
