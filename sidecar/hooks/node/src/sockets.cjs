// Makes the data of a client connection belong to its latest writer, instead of the code that opened the connection.
//
// Callback-based database clients call back from the `data` event, and pools lend a connection to one caller at a time.
'use strict';

const { Socket } = require('node:net');
const { patch } = require('./patch.cjs');
const { currentContext, runIn } = require('./tracking.cjs');

const WRITER = Symbol('decree.writer');

function hookSockets() {
  patch(Socket.prototype, 'connect', (connect) => function (...args) {
    if (!(WRITER in this)) followWriter(this);
    this[WRITER] = currentContext();
    return Reflect.apply(connect, this, args);
  });
}

/** @param {any} socket */
function followWriter(socket) {
  /** @param {unknown[]} args */
  function write(...args) {
    socket[WRITER] = currentContext();
    return Object.getPrototypeOf(socket).write.apply(socket, args);
  }
  /** @param {unknown[]} args */
  function push(...args) {
    return runIn(socket[WRITER], Object.getPrototypeOf(socket).push, socket, args);
  }
  Object.defineProperties(socket, {
    write: { value: write, writable: true, configurable: true },
    push: { value: push, writable: true, configurable: true },
  });
}

module.exports = { hookSockets };
