// Makes HTTP/1 servers remove the sidecar's header, answer its probe, and run each request in the right context.
'use strict';

const { IncomingMessage, ServerResponse } = require('node:http');
const { Server } = require('node:net');
const { GENERATOR_VERSION } = require('./generator.cjs');
const { HEADER_NAME, parseHeader } = require('./header.cjs');
const { endStartup } = require('./math.cjs');
const { patch } = require('./patch.cjs');
const { beginCommand, endCommand, runIn } = require('./tracking.cjs');

const PROBE_PATH = '/.decree/hook';
/** The server events that pass a request and its response to the application. */
const REQUEST_EVENTS = new Set(['request', 'checkContinue', 'checkExpectation']);

/** Holds a request's instruction until the server emits the request. */
const INSTRUCTION = Symbol('decree.instruction');
/** Holds the command of a request and of its response. */
const COMMAND = Symbol('decree.command');

/** @param {string} token */
function hookServers(token) {
  hookHeaderParsing(Buffer.from(token, 'latin1'));

  // Body and response events originate from the connection, or from another request's code, so they are bound again.
  hookEmit(IncomingMessage.prototype, isServerMessage, (request, emit, args) => {
    return runIn(request[COMMAND]?.context, emit, request, args);
  });
  hookEmit(ServerResponse.prototype, isServerMessage, (response, emit, args) => {
    const command = response[COMMAND];
    if (command !== undefined && (args[0] === 'finish' || args[0] === 'close')) endCommand(command);
    return runIn(command?.context, emit, response, args);
  });
  hookEmit(Server.prototype, (_, args) => REQUEST_EVENTS.has(args[0]) && isServerMessage(Object(args[1])), dispatch);
}

/**
 * Removes the header when the parser hands over the raw lines, from which Node.js derives every other view.
 *
 * @param {Buffer} token
 */
function hookHeaderParsing(token) {
  patch(IncomingMessage.prototype, '_addHeaderLines', (addHeaderLines) => function (lines, count) {
    if (this.complete || !this.socket?.server || !lines) return addHeaderLines.call(this, lines, count);
    endStartup();
    let instruction;
    for (let index = lines.length - 2; index >= 0; index -= 2) {
      const name = lines[index];
      if (name.length !== HEADER_NAME.length || name.toLowerCase() !== HEADER_NAME) continue;
      instruction ??= parseHeader(lines[index + 1], token);
      lines.splice(index, 2);
      if (index < count) count -= 2;
    }
    this[INSTRUCTION] = instruction;
    this[COMMAND] = undefined;
    return addHeaderLines.call(this, lines, count);
  });
}

/**
 * Tells a server's messages from client responses and from requests that a framework injects in-process.
 *
 * @param {object} message
 */
function isServerMessage(message) {
  return COMMAND in message;
}

/**
 * @param {object} server
 * @param {Function} emit
 * @param {any[]} args
 */
function dispatch(server, emit, args) {
  const [, request, response] = args;
  const instruction = request[INSTRUCTION];
  // A `checkContinue` listener may emit the same request again.
  request[INSTRUCTION] = undefined;
  if (instruction === 'probe') {
    if (request.method === 'GET' && request.url === PROBE_PATH) {
      response.writeHead(204, { [HEADER_NAME]: GENERATOR_VERSION }).end();
      return true;
    }
  } else if (instruction !== undefined) {
    request[COMMAND] = beginCommand(instruction.time, instruction.entropy);
  }
  response[COMMAND] = request[COMMAND];
  return runIn(request[COMMAND]?.context, emit, server, args);
}

/**
 * Overrides an inherited `emit`. The inherited one is looked up on each call, because `node:domain` replaces it.
 *
 * @param {object} prototype
 * @param {(emitter: any, args: any[]) => boolean} applies
 * @param {(emitter: any, emit: Function, args: any[]) => boolean} intercept
 */
function hookEmit(prototype, applies, intercept) {
  const parent = Object.getPrototypeOf(prototype);
  Object.assign(prototype, {
    /** @param {unknown[]} args */
    emit(...args) {
      return applies(this, args) ? intercept(this, parent.emit, args) : Reflect.apply(parent.emit, this, args);
    },
  });
}

module.exports = { hookServers };
