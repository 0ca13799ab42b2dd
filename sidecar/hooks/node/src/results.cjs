// Routes the results of thread-pool jobs and of `fetch` calls to upstreams through the command's `Sequencer`.
'use strict';

const { AsyncResource } = require('node:async_hooks');
const crypto = require('node:crypto');
const fs = require('node:fs');
const zlib = require('node:zlib');
const { patch } = require('./patch.cjs');
const { reachesUpstream } = require('./routing.cjs');
const { CALL_HOLD_LIMIT_MS, JOB_HOLD_LIMIT_MS, Sequencer } = require('./sequencer.cjs');
const { StreamableCall } = require('./streams.cjs');
const { fetchTarget } = require('./targets.cjs');
const { currentContext, inheritedContext } = require('./tracking.cjs');

/** @typedef {import('./command.cjs').Command} Command */

/** The sidecar records no larger body. Its limit depends on the protocol level, not on the generator. */
const MAX_RECORDED_BYTES = 16 * 2 ** 20;
/** The constructor of a response refuses a higher one. */
const MAX_STATUS = 599;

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
    const context = currentContext();
    const sequencer = currentSequencer();
    if (context === undefined || sequencer === undefined || !callsUpstream(resource) || isStream(options?.body)) {
      return fetch.apply(this, args);
    }
    const { command } = context;
    const givenSignal = options?.signal ?? resource.signal;
    const signal = givenSignal instanceof AbortSignal ? givenSignal : undefined;
    const streamable = command.isInLog && command.has('streamedCalls') ? new StreamableCall(context, sequencer) : undefined;
    /** @type {Promise<Response>} */
    const call = streamable?.start(() => fetch.apply(this, args)) ?? fetch.apply(this, args);
    const ticket = { name: 'a call to an upstream', holdLimit: CALL_HOLD_LIMIT_MS };
    const result = inOrder(sequencer, ticket, call.then((response) => {
      if (!streamable?.isStreamed || response.body === null) return withBufferedBody(response, command);
      return withBody(response, streamable.body(response.body, signal), command);
    }));
    if (signal === undefined) return result;
    const withdraw = () => sequencer.withdraw(ticket);
    if (signal.aborted) withdraw();
    signal.addEventListener('abort', withdraw);
    return result.finally(() => signal.removeEventListener('abort', withdraw));
  });
}

/** @param {unknown} resource The first argument of `fetch`. */
function callsUpstream(resource) {
  const target = fetchTarget(resource);
  return target !== undefined && reachesUpstream(target);
}

/**
 * Reads the body first, so that the caller does not wait for the network again. A recorded response has a known length,
 * unless it is streamed. A stream from an upstream without `record` must not be buffered.
 *
 * @param {Response} response
 * @param {Command} command
 */
async function withBufferedBody(response, command) {
  const length = Number(response.headers.get('content-length') ?? Infinity);
  if (response.body === null || length > MAX_RECORDED_BYTES || response.status > MAX_STATUS) return response;
  return withBody(response, await response.arrayBuffer(), command);
}

/**
 * @param {Response} response
 * @param {ArrayBuffer | ReadableStream} body
 * @param {Command} command
 */
function withBody(response, body, command) {
  const { headers, status, statusText } = response;
  // Some servers replace the global class. In some releases, collecting a `clone` cancels the original's body.
  const copy = Reflect.construct(response.constructor, [body, { headers, status: Math.min(status, MAX_STATUS), statusText }]);
  return describeAs(response, copy, command.has('routedCalls'));
}

/**
 * Gives a response the properties of another one that its constructor cannot set.
 *
 * @param {Response} original
 * @param {Response} copy
 * @param {boolean} includesClones
 */
function describeAs(original, copy, includesClones) {
  for (const name of /** @type {const} */ (['redirected', 'status', 'type', 'url'])) {
    Object.defineProperty(copy, name, { value: original[name], configurable: true });
  }
  if (!includesClones) return copy;
  const clone = () => describeAs(original, Object.getPrototypeOf(copy).clone.call(copy), true);
  return Object.defineProperty(copy, 'clone', { value: clone, writable: true, configurable: true });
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
