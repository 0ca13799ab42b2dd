// Refuses a command's TCP connections, and its writes to those that the process has opened.
//
// The connections of covered HTTP clients are left alone, because the hook decides about each of their requests.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');
const { subscribe } = require('node:diagnostics_channel');
const { Socket } = require('node:net');
const { setImmediate } = require('node:timers');
const { patch, superOf } = require('./patch.cjs');
const { peerOf } = require('./peers.cjs');
const { refuse, throwRefusal } = require('./refusals.cjs');
const { sendsTelemetry } = require('./telemetry.cjs');
const { runIn } = require('./tracking.cjs');
const { recordingContext } = require('./traffic.cjs');

/**
 * A refusal that has closed a connection.
 *
 * @typedef {object} Interruption
 * @property {Error} error
 * @property {Buffer} bytes The longest of the refused writes.
 */

/**
 * The peers of the sockets whose writes are checked.
 *
 * @type {WeakMap<object, import('./peers.cjs').Peer>}
 */
const peers = new WeakMap();
/**
 * The sockets that carry undici's requests.
 *
 * @type {WeakSet<object>}
 */
const undiciSockets = new WeakSet();
/**
 * The requests of `node:http` that the hook has seen. One from `new ClientRequest` cannot be routed.
 *
 * @type {WeakSet<object>}
 */
const coveredRequests = new WeakSet();
/** @type {WeakMap<object, Interruption>} */
const interruptions = new WeakMap();
/**
 * Follows the work with which a client recovers from an interruption.
 *
 * @type {AsyncLocalStorage<Interruption>}
 */
const recovery = new AsyncLocalStorage();
/**
 * Follows a function whose connections are only inspected.
 *
 * @type {AsyncLocalStorage<{ usesUnixSocket: boolean }>}
 */
const probes = new AsyncLocalStorage();

function hookConnections() {
  patch(Socket.prototype, 'connect', (connect) => function (...args) {
    const peer = peerOf(args);
    const probe = probes.getStore();
    if (probe !== undefined) {
      probe.usesUnixSocket = peer === undefined;
      return failToConnect(this.on('error', () => {}), new Error('The connection was only inspected.'));
    }
    peers.delete(this);
    interruptions.delete(this);
    if (peer === undefined) return Reflect.apply(connect, this, args);
    const refusal = refuse(peer);
    if (refusal !== undefined) return failToConnect(this, refusal);
    // An exporter may write after it has left the stack.
    if (!sendsTelemetry()) peers.set(this, peer);
    return Reflect.apply(connect, this, args);
  });

  const parent = superOf(Socket.prototype);
  /** @type {any} */
  const prototype = Socket.prototype;
  prototype.write = function write(/** @type {unknown[]} */ ...args) {
    return refusesWrite(this, args) ? false : Reflect.apply(parent.write, this, args);
  };
  patch(prototype, 'end', (end) => function (...args) {
    return refusesWrite(this, args) ? this : Reflect.apply(end, this, args);
  });

  subscribe('undici:client:sendHeaders', (/** @type {any} */ { request, socket }) => {
    if (!socket) return;
    undiciSockets.add(socket);
    // The request's head is written at once. What follows it is another protocol.
    if (request.upgrade || request.method === 'CONNECT') process.nextTick(() => undiciSockets.delete(socket));
  });
}

/**
 * @param {any} socket
 * @param {Error} error
 */
function failToConnect(socket, error) {
  // A closed socket may connect again.
  if (socket.destroyed) socket._undestroy();
  socket.connecting = true;
  setImmediate(() => socket.destroy(error));
  return socket;
}

/**
 * @param {any} socket
 * @param {any[]} args Those of `write` or `end`.
 */
function refusesWrite(socket, args) {
  // After STARTTLS, a TLS socket wraps the one that connected.
  const peer = peers.get(socket) ?? peers.get(socket._parent);
  const [data] = args;
  const hasData = (typeof data === 'string' || data instanceof Uint8Array) && data.length > 0;
  if (peer === undefined || !hasData || coveredRequests.has(socket._httpMessage) || undiciSockets.has(socket)) return false;
  const error = refuse(peer) ?? refuseResend(data);
  if (error === undefined) return false;

  const callback = args.find((arg) => typeof arg === 'function');
  if (callback !== undefined) process.nextTick(callback, error);
  // A client waits for a reply, and learns of a failure only from its listener.
  if (socket.listenerCount('error') > 0 || socket.destroyed) interrupt(socket, error, Buffer.from(data));
  else if (callback === undefined) throwRefusal(error);
  return true;
}

/**
 * A client that reconnects may send what the refused command had queued.
 *
 * @param {string | Uint8Array} data
 */
function refuseResend(data) {
  const interruption = recovery.getStore();
  return interruption !== undefined && Buffer.from(data).includes(interruption.bytes) ? interruption.error : undefined;
}

/**
 * Closes a connection with an error, which belongs to the command. The `close` event does not, so that the client can
 * reconnect for later reads.
 *
 * @param {any} socket
 * @param {Error} error
 * @param {Buffer} bytes
 */
function interrupt(socket, error, bytes) {
  const earlier = interruptions.get(socket);
  if (earlier !== undefined) {
    if (bytes.length > earlier.bytes.length) earlier.bytes = bytes;
    return;
  }
  const interruption = { error, bytes };
  interruptions.set(socket, interruption);
  const context = recordingContext();
  const { emit } = socket;
  socket.emit = (/** @type {unknown[]} */ ...args) => {
    if (args[0] !== 'close') return runIn(context, Object.getPrototypeOf(socket).emit, socket, args);
    socket.emit = emit;
    return recovery.run(interruption, () => runIn(undefined, emit, socket, args));
  };
  socket.destroy(error);
}

/**
 * Calls a function that connects, and returns whether it at once chooses a Unix socket. No connection is made.
 *
 * @param {() => void} connect
 */
function leadsToUnixSocket(connect) {
  const probe = { usesUnixSocket: false };
  probes.run(probe, () => runIn(undefined, connect, undefined, []));
  return probe.usesUnixSocket;
}

module.exports = { coveredRequests, hookConnections, leadsToUnixSocket, undiciSockets };
