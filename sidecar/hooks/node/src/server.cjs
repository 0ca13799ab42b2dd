// Makes HTTP/1 servers remove the sidecar's header, act on it, and run each request in the right context.
'use strict';

const { AsyncResource } = require('node:async_hooks');
const { IncomingMessage, Server: HttpServer, ServerResponse } = require('node:http');
const { Server } = require('node:net');
const { answerProbe, refuse, refuseUpgrade } = require('./answers.cjs');
const { admit, endHandlersAtExit, hold, mustWait } = require('./handlers.cjs');
const { HEADER_NAME, namesOtherProcess, parseHeader } = require('./header.cjs');
const { acceptsProcess } = require('./identity.cjs');
const { endStartup } = require('./math.cjs');
const { alignMonotonicClock } = require('./monotonic.cjs');
const { patch, superOf } = require('./patch.cjs');
const { withReadClock } = require('./read-clock.cjs');
const { absorbRefusal } = require('./refusals.cjs');
const { TRACKED, emitWithResults } = require('./routes.cjs');
const { ROUTES_HEADER, parseRoutes } = require('./routing.cjs');
const { coverConnections } = require('./sql-connections.cjs');
const { beginCommand, endCommand, isTracking, runIn } = require('./tracking.cjs');
const { noteFailure } = require('./work.cjs');

/** @typedef {import('./header.cjs').CommandInstruction} CommandInstruction */
/** @typedef {import('./work.cjs').Work} Work */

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
  readClock;

  /** @param {import('./header.cjs').Instruction | undefined} instruction */
  constructor(instruction) {
    this.#instruction = instruction;
    this.readClock = instruction?.kind === 'read' ? instruction.clock : undefined;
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
  process.on('exit', endHandlersAtExit);
  hookUncaughtErrors();
  hookHeaderParsing(Buffer.from(token, 'latin1'));
  hookMessageEvents(IncomingMessage.prototype, false);
  hookMessageEvents(ServerResponse.prototype, true);
  hookRequestEvents(Server.prototype);
  // A tracer that loaded first has wrapped the `emit` that HTTP servers inherited then.
  if (Object.hasOwn(HttpServer.prototype, 'emit')) hookRequestEvents(HttpServer.prototype);
}

/** An application may survive these. A listener for rejections would keep every application alive, so this wraps `emit`. */
function hookUncaughtErrors() {
  const parent = superOf(process);
  /** @type {any} */ (process).emit = function emit(/** @type {unknown[]} */ ...args) {
    if (args[0] === 'uncaughtExceptionMonitor' || args[0] === 'unhandledRejection') noteFailure();
    if ((args[0] === 'uncaughtException' || args[0] === 'unhandledRejection') && absorbRefusal(args[1], args[2])) return true;
    return Reflect.apply(parent.emit, this, args);
  };
}

/**
 * Removes the sidecar's headers when the parser hands over the raw lines, from which Node.js derives every other view.
 *
 * @param {Buffer} token
 */
function hookHeaderParsing(token) {
  patch(IncomingMessage.prototype, '_addHeaderLines', (addHeaderLines) => function (lines, count) {
    if (this.complete || !this.socket?.server || !lines) return addHeaderLines.call(this, lines, count);
    endStartup();
    /** @type {import('./header.cjs').Instruction | undefined} */
    let instruction;
    let isMisdirected = false;
    /** @type {string | undefined} */
    let routes;
    for (let index = lines.length - 2; index >= 0; index -= 2) {
      const name = lines[index];
      if (isNamed(name, HEADER_NAME)) {
        instruction ??= parseHeader(lines[index + 1], token);
        isMisdirected ||= namesOtherProcess(lines[index + 1]);
      } else if (isNamed(name, ROUTES_HEADER)) {
        routes ??= lines[index + 1];
      } else {
        continue;
      }
      lines.splice(index, 2);
      if (index < count) count -= 2;
    }
    if (instruction?.kind === 'command') instruction.routes = routes;
    // This value needs no token, so it must not override one that has it.
    if (isMisdirected) instruction ??= { kind: 'misdirected' };
    this[EXCHANGE] = instruction === undefined ? ORDINARY : new Exchange(instruction);
    return addHeaderLines.call(this, lines, count);
  });
}

/**
 * @param {string} name
 * @param {string} lowercase
 */
function isNamed(name, lowercase) {
  return name.length === lowercase.length && name.toLowerCase() === lowercase;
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
    const exchange = this[EXCHANGE];
    if (exchange === undefined) return Reflect.apply(parent.emit, this, args);
    const { command, readClock } = exchange;
    const isEnd = isResponse && (args[0] === 'finish' || args[0] === 'close');
    if (readClock !== undefined) {
      readClock.hasEnded ||= isEnd;
      return withReadClock(readClock, () => runIn(undefined, parent.emit, this, args));
    }
    if (isEnd && command !== undefined && isTracking()) {
      if (command.work !== undefined && command.has('handlerCalls')) command.work.prolong(command);
      else endCommand(command);
      if (command.work !== undefined) {
        if (args[0] === 'close') command.work.noteResponse(!this.writableEnded);
        return runIn(command.context, emitWithResults, this, [parent.emit, args]);
      }
    }
    return runIn(command?.context, parent.emit, this, args);
  };
}

/** @param {any} prototype */
function hookRequestEvents(prototype) {
  const parent = superOf(prototype);
  prototype.emit = function emit(/** @type {any[]} */ ...args) {
    const [event, request, response] = args;
    if (event === 'upgrade' && request?.[EXCHANGE]?.takeInstruction()?.kind === 'misdirected') {
      refuseUpgrade(args[2]);
      return true;
    }
    /** @type {Exchange | undefined} */
    const exchange = REQUEST_EVENTS.has(event) ? request?.[EXCHANGE] : undefined;
    if (exchange === undefined) return Reflect.apply(parent.emit, this, args);

    response[EXCHANGE] = exchange;
    const instruction = exchange.takeInstruction();
    if (instruction?.kind === 'command') return receiveCommand(instruction, this, parent.emit, args);
    if (instruction?.kind === 'misdirected') {
      refuse(response, 'process', [], event === 'request');
      return true;
    }
    if (instruction?.kind === 'probe' && request.method === 'GET' && request.url === PROBE_PATH) {
      answerProbe(response, instruction.process);
      return true;
    }
    return emitRequest(this, parent.emit, args);
  };
}

/**
 * Starts, holds or refuses a command.
 *
 * @param {CommandInstruction} instruction
 * @param {Server} server
 * @param {Function} emit
 * @param {any[]} args
 */
function receiveCommand(instruction, server, emit, args) {
  const { conditions } = instruction;
  if (conditions === undefined) return startCommand(instruction, undefined, server, emit, args);
  const [event, request, response] = args;
  if (!acceptsProcess(conditions.process)) {
    refuse(response, 'process', [], event === 'request');
    return true;
  }
  request[TRACKED] = true;
  if (!mustWait(conditions)) return startCommand(instruction, admit(conditions), server, emit, args);

  // The binding keeps a tracer's context. Meanwhile, the body waits in the request's buffer and in the socket.
  const start = AsyncResource.bind((/** @type {Work | undefined} */ work) => {
    if (request.socket.destroyed) work?.noteResponse(true);
    else startCommand(instruction, work, server, emit, args);
  });
  const drop = hold(
    conditions,
    // In a tick of its own, so that an exception cannot affect other held commands.
    (work) => process.nextTick(start, work),
    (labels) => refuse(response, 'handler', labels, event === 'request'),
  );
  response.once('close', drop);
  return true;
}

/**
 * @param {CommandInstruction} instruction
 * @param {Work | undefined} work
 * @param {Server} server
 * @param {Function} emit
 * @param {any[]} args
 */
function startCommand({ version, position, time, entropy, conditions, routes }, work, server, emit, args) {
  const [, request, response] = args;
  const command = beginCommand(version, position, time, entropy);
  command.work = work;
  command.response = response;
  command.isDetached = conditions !== undefined && conditions.label === undefined;
  command.route = `${request.method} ${request.url.split('?', 1)[0]}`;
  if (routes !== undefined && command.isInLog && command.has('routedCalls')) command.routes = parseRoutes(routes);
  work?.start(response);
  request[EXCHANGE].command = command;
  if (work !== undefined && response.socket === null) watchQueuedResponse(request.socket, response, work);
  let hasThrown = true;
  try {
    alignMonotonicClock(command);
    coverConnections(command);
    const hasListeners = emitRequest(server, emit, args);
    hasThrown = false;
    return hasListeners;
  } finally {
    // The application may survive the exception, and never respond. A rethrow would change how Node.js prints it.
    if (hasThrown && work !== undefined) {
      work.hasFailed = true;
      work.noteResponse(true);
    }
  }
}

/**
 * A response that is queued behind another one gets no `close` event if the connection is lost first.
 *
 * @param {import('node:net').Socket} socket
 * @param {ServerResponse} response
 * @param {Work} work
 */
function watchQueuedResponse(socket, response, work) {
  const noteLoss = () => work.noteResponse(!response.writableEnded);
  socket.once('close', noteLoss);
  response.once('close', () => socket.off('close', noteLoss));
}

/**
 * @param {Server} server
 * @param {Function} emit
 * @param {any[]} args
 */
function emitRequest(server, emit, args) {
  /** @type {Exchange} */
  const { command, readClock } = args[1][EXCHANGE];
  if (command === undefined) return withReadClock(readClock, () => runIn(undefined, emit, server, args));
  if (command.work === undefined) return runIn(command.context, emit, server, args);
  return runIn(command.context, emitWithResults, server, [emit, args]);
}

module.exports = { hookServers };
