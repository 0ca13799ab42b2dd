// Routes the results of thread-pool jobs and of `fetch` calls to upstreams through the command's `Sequencer`.
'use strict';

const { AsyncResource } = require('node:async_hooks');
const crypto = require('node:crypto');
const fs = require('node:fs');
const zlib = require('node:zlib');
const { isUpstreamUrl } = require('./calls.cjs');
const { patch } = require('./patch.cjs');
const { Sequencer } = require('./sequencer.cjs');
const { currentContext, inheritedContext } = require('./tracking.cjs');

/** How long a result waits for an earlier job, which may in turn be waiting for that result. */
const JOB_HOLD_LIMIT_MS = 5_000;
/** The same for an earlier call, which is slow when it is made and immediate in a replay. */
const CALL_HOLD_LIMIT_MS = 120_000;
const MAX_RECORDED_BYTES = 4 * 2 ** 20;

function hookResults() {
  // None of these may call another, whose result would wait for its own. `fs.appendFile` calls `fs.writeFile`.
  orderCallbacks(fs, ['readFile', 'writeFile']);
  orderCallbacks(crypto, ['hkdf', 'pbkdf2', 'scrypt']);
  orderCallbacks(zlib, ['brotliCompress', 'brotliDecompress', 'deflate', 'gunzip', 'gzip', 'inflate']);
  orderPromises(fs.promises, ['appendFile', 'readFile', 'writeFile']);
  orderPromises(Object.getPrototypeOf(crypto.subtle), ['decrypt', 'deriveBits', 'digest', 'encrypt', 'sign', 'verify']);
  if ('fetch' in globalThis) orderFetch();
}

/** Returns the sequencer for work that the calling code starts, or `undefined` if its result is not ordered. */
function currentSequencer() {
  const command = inheritedContext()?.command;
  if (!command?.has('orderedResults') || currentContext() === undefined) return undefined;
  command.sequencer ??= new Sequencer(command.position);
  return command.sequencer;
}

/** @param {string} name */
function jobTicket(name) {
  return { name: `the job ${name}`, holdLimit: JOB_HOLD_LIMIT_MS };
}

/**
 * @param {object} owner
 * @param {string[]} names Functions whose last argument is a callback.
 */
function orderCallbacks(owner, names) {
  for (const name of names) {
    patch(owner, name, (start) => function (...args) {
      const callback = args.at(-1);
      const sequencer = typeof callback === 'function' ? currentSequencer() : undefined;
      if (sequencer === undefined) return Reflect.apply(start, this, args);
      const ticket = jobTicket(name);
      args[args.length - 1] = (/** @type {unknown[]} */ ...results) => {
        sequencer.finish(ticket, AsyncResource.bind(() => callback(...results)));
      };
      sequencer.submit(ticket);
      try {
        return Reflect.apply(start, this, args);
      } catch (error) {
        sequencer.withdraw(ticket);
        throw error;
      }
    });
  }
}

/**
 * @param {object} owner
 * @param {string[]} names Functions that return a promise.
 */
function orderPromises(owner, names) {
  for (const name of names) {
    patch(owner, name, (start) => function (...args) {
      const work = start.apply(this, args);
      const sequencer = currentSequencer();
      return sequencer === undefined || args.some(isStream) ? work : inOrder(sequencer, jobTicket(name), work);
    });
  }
}

/**
 * Work that consumes a stream is not ordered, because the stream's producer may need later results.
 *
 * @param {any} value
 */
function isStream(value) {
  return value?.[Symbol.asyncIterator] !== undefined;
}

function orderFetch() {
  patch(globalThis, 'fetch', (fetch) => function (...args) {
    const [resource, options] = args;
    const call = fetch.apply(this, args);
    const sequencer = currentSequencer();
    if (sequencer === undefined || !isUpstreamUrl(resource) || isStream(options?.body)) return call;
    const ticket = { name: 'a call to an upstream', holdLimit: CALL_HOLD_LIMIT_MS };
    const result = inOrder(sequencer, ticket, call.then(withBufferedBody));
    const signal = options?.signal ?? resource.signal;
    if (!(signal instanceof AbortSignal)) return result;
    const withdraw = () => sequencer.withdraw(ticket);
    if (signal.aborted) withdraw();
    signal.addEventListener('abort', withdraw);
    return result.finally(() => signal.removeEventListener('abort', withdraw));
  });
}

/**
 * Reads the body first, so that the caller does not wait for the network again. A recorded response has a known length.
 * A stream from an upstream without `record` must not be buffered.
 *
 * @param {Response} response
 */
async function withBufferedBody(response) {
  const length = Number(response.headers.get('content-length') ?? Infinity);
  // The constructor refuses a higher status.
  if (response.body === null || length > MAX_RECORDED_BYTES || response.status > 599) return response;
  // Some servers replace the global class. In some releases, collecting a `clone` cancels the original's body.
  const buffered = Reflect.construct(response.constructor, [await response.arrayBuffer(), response]);
  for (const name of /** @type {const} */ (['redirected', 'type', 'url'])) {
    Object.defineProperty(buffered, name, { value: response[name], configurable: true });
  }
  return buffered;
}

/**
 * @param {Sequencer} sequencer
 * @param {import('./sequencer.cjs').Ticket} ticket
 * @param {Promise<unknown>} work
 */
function inOrder(sequencer, ticket, work) {
  sequencer.submit(ticket);
  return work.finally(() => new Promise((resolve) => sequencer.finish(ticket, () => resolve(undefined))));
}

module.exports = { hookResults };
