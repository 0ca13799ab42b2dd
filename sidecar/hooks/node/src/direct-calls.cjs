// Tells the sidecar which services a command reaches without it. Every replica, and every replay, repeats such a call.
'use strict';

const { Socket } = require('node:net');
const { isForSidecar } = require('./calls.cjs');
const { realTime } = require('./operations.cjs');
const { patch } = require('./patch.cjs');
const { isPort, peerOf } = require('./peers.cjs');
const { REPEAT_INTERVAL_MS, writeStatus } = require('./report.cjs');
const { parseTarget } = require('./targets.cjs');
const { commandContext, isConnecting, isInternal, isTelemetry, recordingContext } = require('./traffic.cjs');

/** @typedef {import('./targets.cjs').Address} Address */

const MAX_ADDRESSES = 32;
const MAX_HOST_IN_NAME = 100;
/** A host with any other character cannot be reached, and could break the report's line. */
const VALID_HOST = /^[^\s\p{Cc}]{1,255}$/u;

/**
 * When each file was last written.
 *
 * @type {Map<string, number>}
 */
const reportedAt = new Map();

function hookDirectCalls() {
  patch(Socket.prototype, 'connect', (connect) => function (...args) {
    const result = Reflect.apply(connect, this, args);
    const peer = reportingContext() && !isConnecting() ? peerOf(args) : undefined;
    if (peer !== undefined) prepareReport('tcp', peer)?.();
    return result;
  });
}

/** Returns the running code's context if its traffic is only reported. Otherwise it is routed, refused or accepted. */
function reportingContext() {
  return recordingContext() === undefined ? commandContext() : undefined;
}

/**
 * Returns a function that reports the running code's HTTP request, or `undefined` if no report is due.
 *
 * @param {string} method
 * @param {import('./targets.cjs').Target} target
 */
function directRequest(method, target) {
  if (method !== 'CONNECT') return isForSidecar(target) ? undefined : prepareReport(target.scheme, target);
  const tunnel = isConnecting() ? undefined : parseTarget(`https://${target.path}`);
  return tunnel && prepareReport('tcp', tunnel);
}

/**
 * @param {string} scheme
 * @param {Address} address
 */
function prepareReport(scheme, address) {
  const command = reportingContext()?.command;
  if (command === undefined || !isDue(fileName(address)) || isInternal(address, command) || isTelemetry()) return undefined;
  return () => reportCall(scheme, address, command);
}

/**
 * @param {string} scheme
 * @param {Address} address
 * @param {import('./command.cjs').Command} command
 */
function reportCall(scheme, address, command) {
  const { host, port } = address;
  const name = fileName(address);
  if (!VALID_HOST.test(host) || !isPort(port) || !isDue(name)) return;
  reportedAt.set(name, realTime());
  writeStatus(name, `${scheme} ${host} ${port} ${command.route}\n`);
}

/** @param {Address} address */
function fileName({ host, port }) {
  return `direct-${host.replace(/[^a-z0-9.-]/gu, '_').slice(0, MAX_HOST_IN_NAME)}_${port}`;
}

/** @param {string} name */
function isDue(name) {
  const previous = reportedAt.get(name);
  return previous === undefined ? reportedAt.size < MAX_ADDRESSES : realTime() - previous >= REPEAT_INTERVAL_MS;
}

module.exports = { directRequest, hookDirectCalls, prepareReport, reportCall };
