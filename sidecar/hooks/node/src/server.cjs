// Makes HTTP/1 servers remove the sidecar's header, answer its probe, and run each request in the right context.
'use strict';

const { IncomingMessage, Server: HttpServer, ServerResponse } = require('node:http');
const { Server } = require('node:net');
const { GENERATOR_VERSIONS } = require('./generator.cjs');
const { HEADER_NAME, parseHeader } = require('./header.cjs');
const { endStartup } = require('./math.cjs');
const { alignMonotonicClock } = require('./monotonic.cjs');
const { patch, superOf } = require('./patch.cjs');
const { coverConnections } = require('./sql-connections.cjs');
const { beginCommand, endCommand, hasLiveCommands, runIn } = require('./tracking.cjs');

const PROBE_PATH = '/.decree/hook';
/** The server events that pass a request and its response to the application. */
const REQUEST_EVENTS = new Set(['request', 'checkContinue', 'checkExpectation']);

/** Marks the requests that a server parsed, and their responses. Client responses and injected requests lack it. */
const EXCHANGE = Symbol('decree.exchange');

/** What the hook knows about a request and its response. */
class Exchange {
  #instruction;
  /** @type {import('./command.cjs').Command | undefined} */
  command;

  /** @param {import('./header.cjs').Instruction | undefined} instruction */
  constructor(instruction) {
    this.#instruction = instruction;
  }

  /** Returns the instruction only once, because a `checkContinue` listener may emit the request again. */
  takeInstruction() {
    const instruction = this.#instruction;
    this.#instruction = undefined;
    return instruction;
  }
}

/** Shared by all requests without a valid header. */
const ORDINARY = new Exchange(undefined);

/** @param {string} token */
function hookServers(token) {
  hookHeaderParsing(Buffer.from(token, 'latin1'));
  hookMessageEvents(IncomingMessage.prototype, false);
  hookMessageEvents(ServerResponse.prototype, true);
  hookRequestEvents(Server.prototype);
  // A tracer that loaded first has wrapped the `emit` that HTTP servers inherited then.
  if (Object.hasOwn(HttpServer.prototype, 'emit')) hookRequestEvents(HttpServer.prototype);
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
    this[EXCHANGE] = instruction === undefined ? ORDINARY : new Exchange(instruction);
    return addHeaderLines.call(this, lines, count);
  });
}

/**
 * Binds body and response events again, because they originate from the connection or from another request's code.
 *
 * @param {any} prototype
 * @param {boolean} isResponse
 */
function hookMessageEvents(prototype, isResponse) {
  // The inherited `emit` is looked up on each call, because `node:domain` replaces it.
  const parent = superOf(prototype);
  prototype.emit = function emit(/** @type {unknown[]} */ ...args) {
    /** @type {Exchange | undefined} */
    const exchange = hasLiveCommands() ? this[EXCHANGE] : undefined;
    if (exchange === undefined) return Reflect.apply(parent.emit, this, args);
    const { command } = exchange;
    if (isResponse && command !== undefined && (args[0] === 'finish' || args[0] === 'close')) endCommand(command);
    return runIn(command?.context, parent.emit, this, args);
  };
}

/** @param {any} prototype */
function hookRequestEvents(prototype) {
  const parent = superOf(prototype);
  prototype.emit = function emit(/** @type {any[]} */ ...args) {
    const [event, request, response] = args;
    /** @type {Exchange | undefined} */
    const exchange = REQUEST_EVENTS.has(event) ? request?.[EXCHANGE] : undefined;
    if (exchange === undefined) return Reflect.apply(parent.emit, this, args);

    const instruction = exchange.takeInstruction();
    if (instruction === 'probe' && request.method === 'GET' && request.url === PROBE_PATH) {
      response.writeHead(204, { [HEADER_NAME]: GENERATOR_VERSIONS.join() }).end();
      return true;
    }
    if (typeof instruction === 'object') {
      exchange.command = beginCommand(instruction.version, instruction.position, instruction.time, instruction.entropy);
      alignMonotonicClock(exchange.command);
      coverConnections(exchange.command);
    }
    response[EXCHANGE] = exchange;
    return runIn(exchange.command?.context, parent.emit, this, args);
  };
}

module.exports = { hookServers };
