// Tells the sidecar which services a command reaches without it. Every replica, and every replay, repeats such a call.
'use strict';

const http2 = require('node:http2');
const { Socket, isIP } = require('node:net');
const { isOwnClass } = require('./addresses.cjs');
const { isForSidecar } = require('./calls.cjs');
const { realTime } = require('./operations.cjs');
const { patch } = require('./patch.cjs');
const { REPEAT_INTERVAL_MS, writeStatus } = require('./report.cjs');
const { authorityOf, createTarget, fetchTarget, normalizeHost, parseTarget } = require('./targets.cjs');
const { sendsTelemetry } = require('./telemetry.cjs');
const { currentContext, runIn } = require('./tracking.cjs');

/** @typedef {import('./command.cjs').Context} Context */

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

function hookDirectCalls() {
  patch(Socket.prototype, 'connect', (connect) => function (...args) {
    const result = Reflect.apply(connect, this, args);
    // `net.connect` passes its arguments as one array.
    if (commandContext() !== undefined) noteConnection(Array.isArray(args[0]) ? args[0] : args);
    return result;
  });
  patch(http2, 'connect', (connect) => function (authority, ...rest) {
    const session = connect.call(this, authority, ...rest);
    const target = typeof authority === 'string' ? fetchTarget(authority) : sessionTarget(authority);
    if (target !== undefined) coverSession(session, target);
    return session;
  });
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
  const context = currentContext();
  return context?.command.isInLog ? context : undefined;
}

/** @param {any[]} args Options, or a port and a host, or the path of a Unix socket. */
function noteConnection([first, second]) {
  const options = typeof first === 'object' ? first : { port: first, host: typeof second === 'string' ? second : undefined };
  if (options.path || isConnecting()) return;
  // A client that resolves the name itself, such as Nodemailer, keeps it for TLS.
  const host = (isIP(options.host) && options.servername) || options.host || 'localhost';
  prepareReport('tcp', { host: normalizeHost(host), port: Number(options.port) })?.();
}

/** @param {any} authority A `URL`, or an object with some of its properties. */
function sessionTarget({ protocol, hostname, host, port }) {
  return createTarget(protocol || 'https:', hostname || host || 'localhost', port, '/');
}

/**
 * A session usually outlives the code that opened it. Its scheme is `tcp`, because its requests cannot be recorded.
 *
 * @param {http2.ClientHttp2Session} session
 * @param {import('./targets.cjs').Target} target
 */
function coverSession(session, target) {
  /** @param {unknown[]} args */
  function request(...args) {
    const stream = Object.getPrototypeOf(session).request.apply(session, args);
    if (!isUnixSocket(session.socket)) prepareReport('tcp', target)?.();
    return stream;
  }
  Object.defineProperty(session, 'request', { value: request, writable: true, configurable: true });
}

/** @param {any} socket */
function isUnixSocket(socket) {
  const handle = socket?._handle;
  // The handle of a TLS socket wraps another one.
  return (handle?._parent ?? handle)?.constructor.name === 'Pipe';
}

/**
 * Calls a function that makes an HTTP client connect. Its connections are not reported, because they may lead to a proxy.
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
  const context = currentContext();
  return context !== undefined && Boolean(connecting.get(context)?.());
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
 * @param {{ host: string, port: number }} address
 */
function prepareReport(scheme, address) {
  const context = commandContext();
  if (context === undefined || telemetry.has(context)) return undefined;
  const { host, port } = address;
  if (!VALID_HOST.test(host) || !Number.isInteger(port) || port < 1 || port > 65_535) return undefined;
  const name = `direct-${host.replace(/[^a-z0-9.-]/gu, '_').slice(0, MAX_HOST_IN_NAME)}_${port}`;
  if (!isDue(name)) return undefined;
  const { route, routes } = context.command;
  const authority = authorityOf(address);
  if (isOwnClass(authority) || (routes && authorityOf(routes.sidecar) === authority) || sendsTelemetry()) return undefined;
  return () => {
    if (!isDue(name)) return;
    reportedAt.set(name, realTime());
    writeStatus(name, `${scheme} ${host} ${port} ${route}\n`);
  };
}

/** @param {string} name */
function isDue(name) {
  const previous = reportedAt.get(name);
  return previous === undefined ? reportedAt.size < MAX_ADDRESSES : realTime() - previous >= REPEAT_INTERVAL_MS;
}

module.exports = { directRequest, hookDirectCalls, isUnixSocket, whileConnecting };
