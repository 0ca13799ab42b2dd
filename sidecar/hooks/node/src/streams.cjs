// Makes the reads of a streamed response repeatable, for a command's calls with the global `fetch`.
//
// How a stream's bytes are grouped, and when they arrive, differs between replicas. So each read returns exactly one unit,
// and takes its own place in the order of results.
'use strict';

const { subscribe } = require('node:diagnostics_channel');
const { isUpstreamPath } = require('./calls.cjs');
const { createError, withoutStack } = require('./failures.cjs');
const { patch } = require('./patch.cjs');
const { CALL_HOLD_LIMIT_MS } = require('./sequencer.cjs');
const { headerValue } = require('./targets.cjs');
const { currentContext, runIn } = require('./tracking.cjs');
const { Units } = require('./units.cjs');

/** @typedef {import('./command.cjs').Context} Context */
/** @typedef {import('./sequencer.cjs').Sequencer} Sequencer */

const STREAM_HEADER = 'decree-stream';

/**
 * The call that each context was created for.
 *
 * @type {WeakMap<Context, StreamableCall>}
 */
const calls = new WeakMap();
/**
 * The same for the undici request that carries a call.
 *
 * @type {WeakMap<object, StreamableCall>}
 */
const carriers = new WeakMap();

/** A call whose response the sidecar may stream. */
class StreamableCall {
  /**
   * The connection to the sidecar.
   *
   * @type {import('node:net').Socket | undefined}
   */
  socket;
  #context;
  #sequencer;
  /**
   * Set once the response turns out to be a stream.
   *
   * @type {Units | undefined}
   */
  #units;
  /**
   * Set once the connection has delivered its last byte.
   *
   * @type {{ error?: unknown } | undefined}
   */
  #end;
  /**
   * A read that waits for the network.
   *
   * @type {{ ticket: import('./sequencer.cjs').Ticket, deliver: (unit: Uint8Array | undefined) => void } | undefined}
   */
  #read;
  /** Keeps the handler running while a read has no result, even if nothing awaits the reader. */
  #operation = { isUpstreamCall: true, isPending: () => this.#isReading };
  #isReading = false;
  #wasCutShort = false;
  /** A quiet stream may stay silent, so nothing waits for its reads. */
  #isQuiet = false;

  /**
   * @param {Context} context
   * @param {Sequencer} sequencer
   */
  constructor(context, sequencer) {
    this.#context = context.copy();
    this.#sequencer = sequencer;
    calls.set(this.#context, this);
  }

  /**
   * @param {() => Promise<Response>} fetch
   * @returns {Promise<Response>}
   */
  start(fetch) {
    return runIn(this.#context, fetch, undefined, []);
  }

  get isStreamed() {
    return this.#units !== undefined;
  }

  /**
   * Takes the bytes from undici's request, because `fetch` discards the unread ones when a connection breaks.
   *
   * @param {any} request
   * @param {unknown} headers The response's.
   */
  receive(request, headers) {
    const kind = headerValue(headers, STREAM_HEADER);
    const units = kind === undefined ? undefined : new Units(kind);
    this.#isQuiet = isQuiet(headers, this.#context.command);
    this.#units = units;
    if (units === undefined) return;
    patch(request, 'onResponseData' in request ? 'onResponseData' : 'onData', (onData) => (chunk) => {
      units.add(chunk);
      this.#finishRead();
      return onData.call(request, chunk);
    });
  }

  /** With `Connection: close`, some releases of undici take the end of the connection for the last chunk. */
  noteCompletion() {
    this.#wasCutShort = Boolean(this.socket?.readableEnded || this.socket?.destroyed);
  }

  /**
   * Returns the body for the application.
   *
   * @param {ReadableStream} source The body from `fetch`.
   * @param {AbortSignal | undefined} signal
   */
  body(source, signal) {
    const reader = source.getReader();
    this.#drain(reader);
    let isOpen = true;
    let abort = () => {};
    const close = () => {
      isOpen = false;
      this.#isReading = false;
      signal?.removeEventListener('abort', abort);
      this.#end ??= {};
      this.#finishRead();
      reader.cancel().catch(() => {});
    };
    // A byte stream calls `pull` only for a pending read, so an error cannot discard a queued unit.
    return new ReadableStream({
      type: 'bytes',
      start: (controller) => {
        // An abort takes effect at once, whether or not this replica has already received the rest.
        abort = () => {
          close();
          controller.error(signal?.reason);
        };
        if (signal?.aborted) abort();
        else signal?.addEventListener('abort', abort);
      },
      pull: (controller) => this.#startRead((unit) => {
        if (!isOpen) return;
        if (unit !== undefined) return controller.enqueue(unit);
        close();
        if (this.#end?.error !== undefined) return controller.error(this.#end.error);
        controller.close();
        /** @type {any} */ (controller).byobRequest?.respond(0);
      }),
      cancel: close,
    });
  }

  /**
   * Reads the original body as fast as it arrives, only to learn how it ends.
   *
   * @param {ReadableStreamDefaultReader} reader
   */
  async #drain(reader) {
    try {
      while (!(await reader.read()).done);
      this.#end ??= this.#wasCutShort ? { error: brokenStream() } : {};
    } catch (error) {
      this.#end ??= { error: error instanceof TypeError ? brokenStream() : error };
    }
    this.#units?.completeUnit();
    this.#finishRead();
  }

  /**
   * @param {(unit: Uint8Array | undefined) => void} deliver It gets no unit at the end.
   * @returns {Promise<void>}
   */
  #startRead(deliver) {
    const ticket = { name: 'a read of a streamed response', holdLimit: CALL_HOLD_LIMIT_MS };
    const { work } = this.#context.command;
    if (!this.#isQuiet) {
      this.#sequencer.submit(ticket);
      this.#isReading = true;
      work?.addOperation(this.#operation);
    }
    return new Promise((resolve) => {
      this.#read = {
        ticket,
        deliver: (unit) => {
          this.#isReading = false;
          deliver(unit);
          resolve();
          work?.checkSoon();
        },
      };
      this.#finishRead();
    });
  }

  #finishRead() {
    if (this.#read === undefined) return;
    const unit = this.#units?.take();
    if (unit === undefined && this.#end === undefined) return;
    const { ticket, deliver } = this.#read;
    this.#read = undefined;
    this.#sequencer.finish(ticket, () => deliver(unit));
  }
}

/** Returns an error like that of `fetch`, without what differs between replicas: ports, paths and the kind of closure. */
function brokenStream() {
  const cause = createError('other side closed', { name: 'SocketError', code: 'UND_ERR_SOCKET' });
  return withoutStack(new TypeError('terminated', { cause }));
}

function hookStreams() {
  subscribe('undici:request:create', (/** @type {any} */ { request }) => {
    const context = currentContext();
    const call = context && calls.get(context);
    if (call === undefined || !isUpstreamPath(request.path)) return;
    carriers.set(request, call);
    request.addHeader('decree-accept-stream', '1');
  });
  subscribe('undici:client:sendHeaders', (/** @type {any} */ { request, socket }) => {
    const call = carriers.get(request);
    if (call !== undefined) call.socket = socket;
  });
  subscribe('undici:request:trailers', (/** @type {any} */ { request }) => carriers.get(request)?.noteCompletion());
  subscribe('undici:request:headers', (/** @type {any} */ { request, response }) => {
    carriers.get(request)?.receive(request, response.headers);
  });
}

/**
 * @param {unknown} headers Those of a response.
 * @param {import('./command.cjs').Command | undefined} command The one that made the call.
 */
function isQuiet(headers, command) {
  return command !== undefined && command.has('quietStreams') && headerValue(headers, 'decree-quiet') === '1';
}

module.exports = { STREAM_HEADER, StreamableCall, hookStreams, isQuiet };
