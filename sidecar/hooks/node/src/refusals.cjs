// Refuses a command's traffic that the sidecar cannot record, and that every replica would therefore repeat.
//
// `crds/wire/src/hook.rs` specifies the steps and the message.
'use strict';

const { closeSync, constants, openSync, writeSync } = require('node:fs');
const path = require('node:path');
const { reportCall } = require('./direct-calls.cjs');
const { connectionError } = require('./failures.cjs');
const { warn } = require('./report.cjs');
const { authorityOf, parseTarget } = require('./targets.cjs');
const { isConnecting, needsRecord, recordingContext } = require('./traffic.cjs');

/** @typedef {import('./command.cjs').Command} Command */

const FILE = path.join(__dirname, '../blocked');
const SLOTS = 4_096n;
const SLOT_BYTES = 24;

/**
 * For each error of a refusal: its command, and whether it was thrown at the caller.
 *
 * @type {WeakMap<object, { command: Command, wasThrown: boolean }>}
 */
const refusals = new WeakMap();

/**
 * Returns the error to raise, or `undefined` if the running code may send to the peer.
 *
 * @param {import('./peers.cjs').Peer} peer
 */
function refuse(peer) {
  const command = recordingContext()?.command;
  if (command === undefined || isConnecting() || !needsRecord(peer)) return undefined;
  if (peer.dialed !== undefined && peer.dialed !== peer.host && !needsRecord({ ...peer, host: peer.dialed })) return undefined;
  if (command.isDetached && command.hasResponded) {
    reportCall('tcp', peer, command);
    return undefined;
  }
  recordBlocked(command.position);
  reportCall('refused', peer, command);
  const error = connectionError(`Decree refused this command's connection to ${authorityOf(peer)}, because every replica would `
    + "repeat it. The command's earlier changes and calls stand. Send the effect from a subscription, or add the address to "
    + 'allowDirect if repeating it is harmless.', peer);
  refusals.set(error, { command, wasThrown: false });
  return error;
}

/**
 * The same for a request with `CONNECT` or `Upgrade`.
 *
 * @param {string} method
 * @param {import('./targets.cjs').Target} target
 * @param {() => boolean} usesUnixSocket
 */
function refuseTunnel(method, target, usesUnixSocket = () => false) {
  if (recordingContext() === undefined || isConnecting() || usesUnixSocket()) return undefined;
  return refuse((method === 'CONNECT' && parseTarget(`https://${target.path}`)) || target);
}

/** @param {string} position */
function recordBlocked(position) {
  try {
    const descriptor = openSync(FILE, constants.O_WRONLY);
    try {
      writeSync(descriptor, `${position}\n`, SLOT_BYTES * Number(BigInt(position) % SLOTS), 'latin1');
    } finally {
      closeSync(descriptor);
    }
  } catch (error) {
    warn(`the hook cannot record a refused call (${error}). Check that the application can write to ${FILE}.`);
  }
}

/**
 * @param {Error} error That of a refusal.
 * @returns {never}
 */
function throwRefusal(error) {
  const refusal = refusals.get(error);
  if (refusal !== undefined) refusal.wasThrown = true;
  throw error;
}

/**
 * Keeps a refusal that nothing caught from ending the process, which would happen in every replica and every replay. If it
 * has cut the handler short, this responds in the handler's place. Returns false for any other error.
 *
 * @param {any} error
 * @param {unknown} promise The rejected one, if any.
 */
function absorbRefusal(error, promise) {
  const refusal = refusals.get(error);
  if (refusal === undefined) return false;
  const { position, response, work } = refusal.command;
  warn(`command ${position} did not handle this error: ${error.message}`);
  if (response !== undefined && !response.headersSent && (refusal.wasThrown || work?.hasPromise(promise))) {
    response.writeHead(500, { 'content-type': 'text/plain', 'content-length': Buffer.byteLength(error.message) });
    response.end(error.message);
  }
  return true;
}

module.exports = { absorbRefusal, refuse, refuseTunnel, throwRefusal };
