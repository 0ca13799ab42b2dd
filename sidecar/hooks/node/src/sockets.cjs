// Makes the data of a client connection belong to its latest writer, instead of the code that opened the connection.
//
// Callback-based database clients call back from the `data` event, and pools lend a connection to one caller at a time.
'use strict';

const { subscribe } = require('node:diagnostics_channel');
const { Socket } = require('node:net');
const { patch } = require('./patch.cjs');
const { SocketReplies } = require('./replies.cjs');
const { callingContext, currentContext, lateContext, runIn } = require('./tracking.cjs');

/**
 * The context that created each undici request, and the same for the socket that carries it.
 *
 * @type {WeakMap<object, import('./command.cjs').Context | undefined>}
 */
const owners = new WeakMap();

function hookSockets() {
  subscribe('undici:request:create', (/** @type {any} */ { request }) => owners.set(request, callingContext()));
  subscribe('undici:client:sendHeaders', assignSocket);
  patch(Socket.prototype, 'connect', (connect) => function (...args) {
    const result = Reflect.apply(connect, this, args);
    // Afterwards, because `connect` resets the socket's `write`.
    followWriter(this);
    return result;
  });
}

/**
 * undici writes a request that had to wait in the context of another one. Generator 3 follows its creator instead.
 *
 * @param {any} message
 */
function assignSocket({ request, socket }) {
  if (!socket) return;
  const owner = owners.get(request);
  const mayOverlap = (owner ?? currentContext())?.command.has('overlap');
  const leavesHttp = request.upgrade || request.method === 'CONNECT';
  if (mayOverlap && !leavesHttp) owners.set(socket, owner);
  else owners.delete(socket);
}

/** @param {any} socket */
function followWriter(socket) {
  let writer = callingContext();
  let awaitsReply = true;
  const replies = new SocketReplies(socket);
  /** @param {unknown[]} args */
  function write(...args) {
    writer = owners.has(socket) ? owners.get(socket) : callingContext();
    awaitsReply = true;
    // The replies to undici's requests are followed one by one.
    if (!owners.has(socket)) replies.noteWrite();
    return Object.getPrototypeOf(socket).write.apply(socket, args);
  }
  /** A connection can outlive a command, whose mark then covers only the replies to its own requests. */
  function owner() {
    const isLate = writer?.isLate || writer?.command.expired;
    return isLate && writer?.command.keepsMark && !awaitsReply && !socket._httpMessage ? undefined : writer;
  }
  /** @param {unknown[]} args */
  function push(...args) {
    replies.noteData();
    const context = owner();
    awaitsReply = false;
    return runIn(context, Object.getPrototypeOf(socket).push, socket, args);
  }
  /**
   * Errors and timeouts arrive in the context of the code that opened the connection.
   *
   * @param {unknown[]} args
   */
  function emit(...args) {
    const inherited = Object.getPrototypeOf(socket).emit;
    const isStale = args[0] !== 'data' && lateContext() !== undefined;
    return isStale ? runIn(owner(), inherited, socket, args) : inherited.apply(socket, args);
  }
  Object.defineProperties(socket, {
    write: { value: write, writable: true, configurable: true },
    emit: { value: emit, writable: true, configurable: true },
    push: { value: push, writable: true, configurable: true },
  });
}

module.exports = { hookSockets };
