// Makes the reads of a streamed response repeatable, for a command's calls with the global `fetch`.
//
// How a stream's bytes are grouped, and when they arrive, differs between replicas. So each read returns exactly one unit,
// an event or a line, and takes its own place in the order of results. The units are part of the stored format.
'use strict';

const { subscribe } = require('node:diagnostics_channel');
const { isUpstreamPath } = require('./calls.cjs');
const { patch } = require('./patch.cjs');
const { CALL_HOLD_LIMIT_MS } = require('./sequencer.cjs');
const { headerList } = require('./targets.cjs');
const { currentContext, runIn } = require('./tracking.cjs');

/** @typedef {import('./command.cjs').Context} Context */
/** @typedef {import('./sequencer.cjs').Sequencer} Sequencer */

const STREAM_HEADER = 'decree-stream';
const LF = 0x0a;
const CR = 0x0d;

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

/** Splits bytes into units, and queues them. The sidecar's limit for a recorded response bounds the queue. */
class Units {
  #areEvents;
  /** @type {Uint8Array[]} */
  #complete = [];
  #taken = 0;
  /** @type {Uint8Array[]} */
  #partial = [];
  /** The last two bytes of the incomplete unit. */
  #tail = 0;

  /** @param {boolean} areEvents Otherwise they are lines. */
  constructor(areEvents) {
    this.#areEvents = areEvents;
  }

  /** @param {Uint8Array} chunk It is copied, because the parser may reuse its memory. */
  add(chunk) {
    let start = 0;
    for (let index = 0; index < chunk.length; index += 1) {
      const followsLine = (this.#tail & 0xff) === LF || this.#tail === ((LF << 8) | CR);
      this.#tail = ((this.#tail << 8) | chunk[index]) & 0xffff;
      if (chunk[index] !== LF || (this.#areEvents && !followsLine)) continue;
      this.#partial.push(chunk.subarray(start, index + 1));
      this.completeUnit();
      start = index + 1;
    }
    if (start < chunk.length) this.#partial.push(new Uint8Array(chunk.subarray(start)));
  }

  /** Queues the remaining bytes, if any. A unit owns its memory, because a byte stream takes that over. */
  completeUnit() {
    if (this.#partial.length > 0) this.#complete.push(new Uint8Array(Buffer.concat(this.#partial)));
    this.#partial = [];
    this.#tail = 0;
  }

  take() {
    return this.#taken < this.#complete.length ? this.#complete[this.#taken++] : undefined;
  }
}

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
   * @param {string | undefined} unit The value of the response's `STREAM_HEADER`.
   */
  receive(request, unit) {
    const units = unit === undefined ? undefined : new Units(unit === 'events');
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
    this.#sequencer.submit(ticket);
    this.#isReading = true;
    const { work } = this.#context.command;
    work?.addOperation(this.#operation);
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
  const cause = Object.assign(new Error('other side closed'), { name: 'SocketError', code: 'UND_ERR_SOCKET' });
  const error = new TypeError('terminated', { cause });
  cause.stack = String(cause);
  error.stack = String(error);
  return error;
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
    carriers.get(request)?.receive(request, streamHeader(headerList(response.headers)));
  });
}

/** @param {unknown[]} headers Alternating names and values. */
function streamHeader(headers) {
  const index = headers.findIndex((name, index) => index % 2 === 0 && String(name).toLowerCase() === STREAM_HEADER);
  return index < 0 ? undefined : String(headers[index + 1]);
}

module.exports = { StreamableCall, Units, hookStreams };
