// Routes, refuses or reports the requests of `node:http2` client sessions.
//
// A session usually outlives the code that opened it, so the hook decides about each request.
'use strict';

const http2 = require('node:http2');
const net = require('node:net');
const { Duplex } = require('node:stream');
const tls = require('node:tls');
const { undiciSockets } = require('./connections.cjs');
const { prepareReport } = require('./direct-calls.cjs');
const { RoutedStream } = require('./http2-stream.cjs');
const { patch, symbolValue } = require('./patch.cjs');
const { isUnixSocket } = require('./peers.cjs');
const { refuse } = require('./refusals.cjs');
const { findDetour } = require('./routing.cjs');
const { createTarget, fetchTarget, headerValue } = require('./targets.cjs');
const { runIn } = require('./tracking.cjs');
const { needsRecord, recordingContext } = require('./traffic.cjs');

/** @typedef {import('./targets.cjs').Target} Target */

const GRPC_CONTENT = /^application\/grpc(?:$|[+;])/i;

/** The connection of a session that a command has opened. It reaches the server only once a request is not routed. */
class DeferredConnection extends Duplex {
  #connect;
  /** @type {net.Socket | undefined} */
  #socket;
  /**
   * The session's preface and settings.
   *
   * @type {Buffer[]}
   */
  #unsent = [];

  /** @param {() => net.Socket} connect */
  constructor(connect) {
    super();
    this.#connect = connect;
  }

  open() {
    if (this.#socket !== undefined || this.destroyed) return;
    /** @type {net.Socket} */
    const socket = runIn(undefined, this.#connect, undefined, []);
    this.#socket = socket.setNoDelay();
    socket.on('data', (chunk) => this.push(chunk) || socket.pause());
    socket.on('error', (error) => this.destroy(error)).on('close', () => this.destroy());
    this.#send(Buffer.concat(this.#unsent.splice(0)), () => {});
  }

  _read() {
    this.#socket?.resume();
  }

  /** @type {Duplex['_write']} */
  _write(chunk, _encoding, callback) {
    if (this.#socket !== undefined) return this.#send(chunk, callback);
    this.#unsent.push(chunk);
    callback();
  }

  /** @type {Duplex['_final']} */
  _final(callback) {
    if (this.#socket === undefined) this.push(null);
    else this.#socket.end();
    callback();
  }

  /** @type {Duplex['_destroy']} */
  _destroy(error, callback) {
    this.#socket?.destroy();
    callback(error);
  }

  /**
   * The session writes in any context, and only for requests that were allowed.
   *
   * @param {Buffer} chunk
   * @param {() => void} callback
   */
  #send(chunk, callback) {
    const hasRoom = runIn(undefined, () => this.#socket?.write(chunk), undefined, []);
    if (hasRoom) callback();
    else this.#socket?.once('drain', callback);
  }
}

function hookHttp2() {
  patch(http2, 'connect', (connect) => function (authority, ...rest) {
    const target = typeof authority === 'string' ? fetchTarget(authority) : sessionTarget(authority);
    if (target === undefined) return connect.call(this, authority, ...rest);
    const [options, listener] = typeof rest[0] === 'function' ? [undefined, rest[0]] : rest;
    if (options?.createConnection || options?.path || !needsRecord(target)) {
      return coverSession(connect.call(this, authority, ...rest), target, undefined);
    }
    const connection = new DeferredConnection(() => connectTo(target, options));
    const session = connect.call(this, authority, { ...options, createConnection: () => connection }, listener);
    return coverSession(session, target, connection);
  });
}

/** @param {any} authority A `URL`, or an object with some of its properties. */
function sessionTarget({ protocol, hostname, host, port }) {
  return createTarget(protocol || 'https:', hostname || host || 'localhost', port, '/');
}

/**
 * @param {Target} target
 * @param {object | undefined} options Those of `http2.connect`.
 */
function connectTo({ scheme, host, port }, options) {
  if (scheme === 'http') return net.connect({ host, port, ...options });
  return tls.connect({ host, port, servername: net.isIP(host) ? undefined : host, ...options, ALPNProtocols: ['h2'] });
}

/**
 * @param {http2.ClientHttp2Session} session
 * @param {Target} target
 * @param {DeferredConnection | undefined} connection
 */
function coverSession(session, target, connection) {
  /** @param {any[]} args */
  function request(...args) {
    const usesTcp = !session.closed && !session.destroyed && !isUnixSocket(session.socket);
    // The hook has already decided about undici's requests.
    const isUndecided = usesTcp && recordingContext() !== undefined && !undiciSockets.has(symbolValue(session, 'socket'));
    const substitute = isUndecided ? divert(session, target, args[0], args[1]) : undefined;
    if (substitute !== undefined) return substitute;
    const stream = Object.getPrototypeOf(session).request.apply(session, args);
    connection?.open();
    // The scheme is `tcp`, because the generators that report cannot record the request.
    if (usesTcp) prepareReport('tcp', target)?.();
    return stream;
  }
  return Object.defineProperty(session, 'request', { value: request, writable: true, configurable: true });
}

/**
 * Returns the stream of a routed or refused request, and `undefined` for a direct one.
 *
 * @param {http2.ClientHttp2Session} session
 * @param {Target} server
 * @param {any} headers
 * @param {http2.ClientSessionRequestOptions | undefined} options
 */
function divert(session, server, headers, options) {
  const method = headerValue(headers, ':method') ?? 'GET';
  const isGrpc = GRPC_CONTENT.test(headerValue(headers, 'content-type') ?? '') || headerValue(headers, 'te') === 'trailers';
  if (isGrpc || method === 'CONNECT') {
    const refusal = refuse(server);
    return refusal && new RoutedStream(session, headers).refuse(refusal);
  }
  const target = { ...server, path: headerValue(headers, ':path') ?? '/' };
  const detour = findDetour(target, { method, signal: options?.signal, usesProxy: () => false, proxyUrl: () => undefined });
  return detour && new RoutedStream(session, headers).send(detour, method, options);
}

module.exports = { hookHttp2 };
