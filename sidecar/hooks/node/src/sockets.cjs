// Makes the data of a client connection belong to its latest writer, instead of the code that opened the connection.
//
// Callback-based database clients call back from the `data` event, and pools lend a connection to one caller at a time.
'use strict';

const { Socket } = require('node:net');
const { patch } = require('./patch.cjs');
const { currentContext, runIn } = require('./tracking.cjs');

function hookSockets() {
  patch(Socket.prototype, 'connect', (connect) => function (...args) {
    const result = Reflect.apply(connect, this, args);
    // Afterwards, because `connect` resets the socket's `write`.
    followWriter(this);
    return result;
  });
}

/** @param {any} socket */
function followWriter(socket) {
  let writer = currentContext();
  /** @param {unknown[]} args */
  function write(...args) {
    writer = currentContext();
    return Object.getPrototypeOf(socket).write.apply(socket, args);
  }
  /** @param {unknown[]} args */
  function push(...args) {
    return runIn(writer, Object.getPrototypeOf(socket).push, socket, args);
  }
  Object.defineProperties(socket, {
    write: { value: write, writable: true, configurable: true },
    push: { value: push, writable: true, configurable: true },
  });
}

module.exports = { hookSockets };
