// Classifies the running code's traffic: whose it is, and whether it is internal, telemetry, or an HTTP client's connection.
'use strict';

const { isSameAddress } = require('./address-rules.cjs');
const { isOwnClass } = require('./addresses.cjs');
const { patch } = require('./patch.cjs');
const { authorityOf } = require('./targets.cjs');
const { sendsTelemetry } = require('./telemetry.cjs');
const { callingContext, runIn } = require('./tracking.cjs');

/** @typedef {import('./command.cjs').Context} Context */
/** @typedef {import('./targets.cjs').Address} Address */

/**
 * The contexts in which an HTTP client gets its connection, and whether it is still doing so.
 *
 * @type {WeakMap<Context, () => boolean>}
 */
const connecting = new WeakMap();
/**
 * The contexts of telemetry's calls of `fetch`, which sends a request after its caller has left the stack.
 *
 * @type {WeakSet<Context>}
 */
const telemetry = new WeakSet();

function hookTelemetryCalls() {
  if (!('fetch' in globalThis)) return;
  patch(globalThis, 'fetch', (fetch) => function (...args) {
    const context = commandContext();
    if (context === undefined || !sendsTelemetry()) return fetch.apply(this, args);
    const own = context.copy();
    telemetry.add(own);
    return runIn(own, fetch, this, args);
  });
}

/** Returns the running code's context if it belongs to a command in the log. */
function commandContext() {
  const context = callingContext();
  return context?.command.isInLog ? context : undefined;
}

/** Returns the running code's context if its traffic is recorded or refused by default. */
function recordingContext() {
  const context = callingContext();
  return context?.command.routes !== undefined && context.command.has('recordedByDefault') ? context : undefined;
}

/**
 * Returns whether the running code may reach an address only through the sidecar.
 *
 * @param {Address} address
 */
function needsRecord(address) {
  const command = recordingContext()?.command;
  if (command === undefined || isInternal(address, command)) return false;
  return !command.routes?.rules.leavesDirect(address) && !isTelemetry();
}

/**
 * Returns whether an address is the sidecar's or the own class's.
 *
 * @param {Address} address
 * @param {import('./command.cjs').Command} command
 */
function isInternal(address, { routes }) {
  return (routes !== undefined && isSameAddress(routes.sidecar, address)) || isOwnClass(authorityOf(address));
}

function isTelemetry() {
  const context = callingContext();
  return (context !== undefined && telemetry.has(context)) || sendsTelemetry();
}

/**
 * Calls a function that makes an HTTP client connect. Its connections are neither reported nor refused, because they may
 * lead to a proxy.
 *
 * @template T
 * @param {() => boolean} isPending The application's callbacks inherit the context, so this must be false by then.
 * @param {() => T} connect
 * @returns {T}
 */
function whileConnecting(isPending, connect) {
  const context = commandContext()?.copy();
  if (context === undefined) return connect();
  connecting.set(context, isPending);
  return runIn(context, connect, undefined, []);
}

function isConnecting() {
  const context = callingContext();
  return context !== undefined && Boolean(connecting.get(context)?.());
}

module.exports = {
  commandContext, hookTelemetryCalls, isConnecting, isInternal, isTelemetry, needsRecord, recordingContext, whileConnecting,
};
