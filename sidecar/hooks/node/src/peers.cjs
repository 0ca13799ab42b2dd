// Finds out where a client socket leads.
'use strict';

const { isIP } = require('node:net');
const { normalizeHost } = require('./targets.cjs');

/** @typedef {import('./targets.cjs').Address & { dialed?: string }} Peer `dialed` is the name or IP address in use. */

/**
 * Returns `undefined` for a Unix socket, and for an invalid port, which Node.js reports.
 *
 * @param {any[]} args Those of `Socket.connect`: options, or a port and a host, or the path of a Unix socket.
 * @returns {Peer | undefined}
 */
function peerOf(args) {
  // `net.connect` passes its arguments as one array.
  const [first, second] = Array.isArray(args[0]) ? args[0] : args;
  const options = typeof first === 'object' ? first : { port: first, host: typeof second === 'string' ? second : undefined };
  const port = Number(options?.port);
  if (!isPort(port) || options.path) return undefined;
  const dialed = normalizeHost(options.host || 'localhost');
  // A client that resolves the name itself, such as Nodemailer, keeps it for TLS.
  return { host: isIP(dialed) && options.servername ? normalizeHost(options.servername) : dialed, port, dialed };
}

/** @param {number} port */
function isPort(port) {
  return Number.isInteger(port) && port >= 1 && port <= 65_535;
}

/** @param {any} socket */
function isUnixSocket(socket) {
  const handle = socket?._handle;
  // The handle of a TLS socket wraps another one.
  return (handle?._parent ?? handle)?.constructor.name === 'Pipe';
}

module.exports = { isPort, isUnixSocket, peerOf };
