// The agents that take the place of the application's for one request of `node:http`.
'use strict';

const http = require('node:http');
const https = require('node:https');
const { connect } = require('node:net');
const { clearTimeout } = require('node:timers');
const { connectionError, createError, failureIn } = require('./failures.cjs');
const { patch } = require('./patch.cjs');
const { isProxyAgent } = require('./proxies.cjs');
const { pauseDeadlines } = require('./time-limits.cjs');

/** @typedef {import('./time-limits.cjs').TimeLimits} TimeLimits */
/** @typedef {(error: Error | null, socket?: any) => void} OnSocket */

/** The listeners for `timeout` that an agent adds to each of its sockets. */
const AGENT_LISTENERS = 1;

class SubstituteAgent extends http.Agent {
  /** @param {string} protocol A request refuses an agent for another protocol than its own. */
  constructor(protocol) {
    super();
    this.protocol = protocol;
    this.defaultPort = protocol === 'https:' ? 443 : 80;
  }
}

/** Fails its request like a connection that could not be opened. */
class RefusingAgent extends SubstituteAgent {
  #error;

  /**
   * @param {Error} error
   * @param {string} protocol
   */
  constructor(error, protocol) {
    super(protocol);
    this.#error = error;
  }

  /**
   * @param {unknown} _options
   * @param {OnSocket} [callback]
   * @returns {any}
   */
  createConnection(_options, callback = () => {}) {
    callback(this.#error);
  }
}

/** Connects its request to the sidecar, without TLS. */
class DetourAgent extends SubstituteAgent {
  #replaced;

  /**
   * @param {import('./routing.cjs').Detour} detour
   * @param {string} protocol
   * @param {any} [replaced] The agent that the application chose.
   */
  constructor(detour, protocol, replaced) {
    super(protocol);
    this.detour = detour;
    this.#replaced = replaced;
  }

  /**
   * @param {any} request
   * @param {unknown} options
   */
  addRequest(request, options) {
    const { limits } = this.detour;
    const replaced = this.#replaced;
    if (limits !== undefined) {
      // The global agents have a timeout that the application did not ask for.
      if (replaced !== http.globalAgent && replaced !== https.globalAgent) request.timeout ??= replaced?.options?.timeout;
      request.once('close', pauseDeadlines(limits.deadlines));
      request.once('socket', (/** @type {any} */ socket) => {
        handOverTimeout(request, socket, limits);
        raiseFailure(request, socket, limits, this.detour.requested);
      });
    }
    // A subclass may add to the request, such as a jar's cookies. The inherited method then passes it to this agent.
    const extendsRequests = limits !== undefined && replaced instanceof http.Agent && !isProxyAgent(replaced);
    /** @type {any} */
    const owner = extendsRequests ? replaced : http.Agent.prototype;
    owner.addRequest.call(extendsRequests ? replaced : this, request, options);
  }

  /**
   * Passes on the socket once it is connected, like one from a pool. Clients would otherwise wait for a TLS handshake.
   *
   * @param {unknown} _options
   * @param {OnSocket} [callback]
   * @returns {any}
   */
  createConnection(_options, callback = () => {}) {
    const { host, port } = this.detour.target;
    const socket = connect({ host, port, noDelay: true }, () => callback(null, socket.off('error', callback)));
    socket.once('error', callback);
  }
}

/**
 * Every way to set a timeout ends at the socket, often after the head was stored. So this changes the first write.
 *
 * @param {any} request
 * @param {any} socket
 * @param {TimeLimits} limits
 */
function handOverTimeout(request, socket, limits) {
  let timeout = socket.timeout ?? 0;
  socket.setTimeout(0);
  socket.setTimeout = (/** @type {number} */ milliseconds, /** @type {Function | undefined} */ listener) => {
    timeout = milliseconds;
    // follow-redirects, which axios uses, has just started a timer of its own.
    clearTimeout(request._redirectable?._timeout);
    return listener === undefined || milliseconds === 0 ? socket : socket.once('timeout', listener);
  };

  const { write } = socket;
  socket.write = (/** @type {unknown} */ head, /** @type {unknown[]} */ ...rest) => {
    socket.write = write;
    // Node.js only announces a timeout. Without a listener, the request goes on.
    const nodeListeners = request.timeoutCb ? AGENT_LISTENERS + 1 : AGENT_LISTENERS;
    if (request.listenerCount('timeout') > 0 || socket.listenerCount('timeout') > nodeListeners) {
      limits.head = timeout;
      limits.pause = timeout;
    }
    const description = limits.describe();
    if (description !== '' && typeof head === 'string') head = head.replace('\r\n', `\r\ndecree-timeout: ${description}\r\n`);
    return write.call(socket, head, ...rest);
  };
}

/**
 * Keeps a response with `decree-error` from the request, which fails instead.
 *
 * @param {any} request
 * @param {any} socket
 * @param {TimeLimits} limits
 * @param {import('./targets.cjs').Address} address
 */
function raiseFailure(request, socket, limits, address) {
  patch(socket.parser, 'onIncoming', (onIncoming) => function (response, ...rest) {
    const failure = failureIn(response.rawHeaders);
    if (failure === undefined) return onIncoming.call(this, response, ...rest);
    process.nextTick(() => {
      if (failure.isTimeout) timeOut(request, socket, limits.expire(), failure.message);
      else request.destroy(connectionError(failure.message, address));
    });
    return 0;
  });
}

/**
 * @param {any} request
 * @param {any} socket
 * @param {Error | undefined} reason That of the request's signal, if its limit has expired.
 * @param {string} message
 */
function timeOut(request, socket, reason, message) {
  if (reason !== undefined) {
    request.destroy(createError('The operation was aborted', { name: 'AbortError', code: 'ABORT_ERR', cause: reason }));
    return;
  }
  // With this callback, the socket's event reaches the request too.
  if (!request.timeoutCb) request.emit('timeout');
  socket.emit('timeout');
  // No response will follow, even if the listeners only took note.
  request.destroy(createError(message, { code: 'ETIMEDOUT', syscall: 'read' }));
}

/** @param {any} request A `ClientRequest`. */
function isTimedBySidecar(request) {
  return request.agent instanceof DetourAgent && request.agent.detour.limits !== undefined;
}

module.exports = { DetourAgent, RefusingAgent, isTimedBySidecar };
