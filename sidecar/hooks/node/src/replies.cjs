// Makes a handler wait for the replies to its HTTP calls, and to what it writes to a driver's connection.
'use strict';

const { subscribe } = require('node:diagnostics_channel');
const { isUpstreamPath } = require('./calls.cjs');
const { sentPath } = require('./node-http.cjs');
const { realTime } = require('./operations.cjs');
const { isQuiet } = require('./streams.cjs');
const { currentContext } = require('./tracking.cjs');
const { currentWork } = require('./work.cjs');

/** How long a handler waits for a connection, for a reply on it, or for a response's body. These may never come. */
const REPLY_LIMIT_MS = 1_000;
/** Some servers, such as MySQL, speak first on a new connection. */
const GREETING_LIMIT_MS = 100;

/** @type {WeakMap<object, Reply>} */
const undiciReplies = new WeakMap();

/** An operation that is pending until it is finished, its deadline passes, or its connection is destroyed. */
class Reply {
  isUpstreamCall = false;
  /** @type {import('./command.cjs').Command | undefined} */
  command;
  #deadline = Infinity;
  #connection;
  /** @type {import('./work.cjs').Work | undefined} */
  #latestWaiter;

  /** @param {{ destroyed: boolean }} [connection] */
  constructor(connection) {
    this.#connection = connection;
  }

  isPending() {
    return !this.#connection?.destroyed && realTime() < this.#deadline;
  }

  /** @param {import('./work.cjs').Work} work */
  addTo(work) {
    this.#latestWaiter = work;
    work.addOperation(this);
    return this;
  }

  /** @param {number} milliseconds */
  limit(milliseconds) {
    this.#deadline = Math.min(this.#deadline, realTime() + milliseconds);
    return this;
  }

  finish() {
    this.#deadline = 0;
    this.#latestWaiter?.checkSoon();
  }
}

/** The replies that handlers expect on one client connection, whose protocol is unknown. Any data counts as the reply. */
class SocketReplies {
  #socket;
  /** @type {Reply | undefined} */
  #greeting;
  /**
   * Later writes share it until data arrives, so a connection that never replies, such as a logger's, is awaited once.
   *
   * @type {Reply | undefined}
   */
  #reply;

  /** @param {import('node:net').Socket} socket It has just started to connect. */
  constructor(socket) {
    this.#socket = socket;
    const work = currentWork();
    if (work === undefined) return;
    this.#greeting = new Reply(socket).limit(REPLY_LIMIT_MS).addTo(work);
    socket.once('connect', () => this.#greeting?.limit(GREETING_LIMIT_MS));
  }

  noteWrite() {
    const work = currentWork();
    if (work === undefined) return;
    this.#reply ??= new Reply(this.#socket).limit(REPLY_LIMIT_MS);
    this.#reply.addTo(work);
  }

  noteData() {
    this.#greeting?.finish();
    this.#reply?.finish();
    this.#greeting = undefined;
    this.#reply = undefined;
  }
}

function hookReplies() {
  subscribe('undici:request:create', followUndiciRequest);
  subscribe('undici:request:headers', (/** @type {any} */ { request, response }) => {
    const reply = undiciReplies.get(request)?.limit(REPLY_LIMIT_MS);
    if (isQuiet(response.headers, reply?.command)) reply?.finish();
  });
  for (const channel of ['undici:request:trailers', 'undici:request:error']) {
    subscribe(channel, (/** @type {any} */ { request }) => undiciReplies.get(request)?.finish());
  }
  subscribe('http.client.request.start', followClientRequest);
}

/** @param {any} message */
function followUndiciRequest({ request }) {
  const work = currentWork();
  if (work === undefined || request.upgrade || request.method === 'CONNECT') return;
  const reply = new Reply();
  reply.isUpstreamCall = isUpstreamPath(request.path);
  reply.command = currentContext()?.command;
  undiciReplies.set(request, reply.addTo(work));
}

/**
 * Polls the request's state, because a listener for `response` would change how Node.js treats the response.
 *
 * @param {any} message
 */
function followClientRequest({ request }) {
  const work = currentWork();
  if (work === undefined) return;
  const reply = new Reply(request);
  const command = currentContext()?.command;
  work.addOperation({
    isUpstreamCall: isUpstreamPath(sentPath(request)),
    isPending() {
      if (request.res) reply.limit(isQuiet(request.res.rawHeaders, command) ? 0 : REPLY_LIMIT_MS);
      return !request.res?.complete && reply.isPending();
    },
  });
}

module.exports = { SocketReplies, hookReplies };
