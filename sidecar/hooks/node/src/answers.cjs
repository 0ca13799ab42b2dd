// Writes the responses that the hook gives in place of the application: those to probes, and refusals.
'use strict';

const { setImmediate } = require('node:timers');
const { GENERATOR_VERSIONS } = require('./capabilities.cjs');
const { runningLabels } = require('./handlers.cjs');
const { HEADER_NAME } = require('./header.cjs');
const { THIS_PROCESS, isOtherRunning } = require('./identity.cjs');

/** @typedef {import('node:http').ServerResponse} ServerResponse */

/**
 * @param {ServerResponse} response
 * @param {string | undefined} expectedProcess
 */
function answerProbe(response, expectedProcess) {
  // A handler that left no work ends in this turn of the event loop, and must not be listed.
  setImmediate(() => {
    const headers = describeProcess(runningLabels());
    headers[HEADER_NAME] = GENERATOR_VERSIONS.join();
    if (expectedProcess !== undefined && isOtherRunning(expectedProcess)) headers['decree-hook-other'] = 'running';
    response.writeHead(204, headers).end();
  });
}

/**
 * Discards the request's body, and then responds. Closing a connection with unread data could discard the response.
 *
 * @param {ServerResponse} response
 * @param {'process' | 'handler'} reason
 * @param {string[]} labels The blocking handlers.
 * @param {boolean} sendsBody False if the client is waiting for permission to send it.
 */
function refuse(response, reason, labels, sendsBody) {
  const respond = () => response.writeHead(503, refusalHeaders(reason, labels)).end();
  if (sendsBody) response.req.once('end', respond).resume();
  else respond();
}

/**
 * Refuses an upgrade that is meant for another process. Node.js has already detached its parser from the socket.
 *
 * @param {import('node:net').Socket} socket
 */
function refuseUpgrade(socket) {
  const lines = Object.entries(refusalHeaders('process', [])).map(([name, value]) => `${name}: ${value}\r\n`);
  socket.on('error', () => socket.destroy());
  socket.resume().end(`HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n${lines.join('')}\r\n`);
}

/**
 * @param {string} reason
 * @param {string[]} labels
 */
function refusalHeaders(reason, labels) {
  return { ...describeProcess(labels), 'decree-hook-refused': reason, 'content-length': '0' };
}

/** @param {string[]} labels */
function describeProcess(labels) {
  /** @type {Record<string, string>} */
  const headers = { 'decree-hook-process': THIS_PROCESS };
  if (labels.length > 0) headers['decree-hook-running'] = labels.join(' ');
  return headers;
}

module.exports = { answerProbe, refuse, refuseUpgrade };
