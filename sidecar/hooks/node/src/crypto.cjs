// Replaces the random functions of `node:crypto` and Web Crypto.
//
// During a command, unusual arguments first go to the real function, so that they are validated exactly as usual.
// Callbacks run in the order of the calls, which the thread pool would not guarantee.
'use strict';

const crypto = require('node:crypto');
const { setImmediate } = require('node:timers');
const { forCaller } = require('./callers.cjs');
const { patch } = require('./patch.cjs');
const { mayDrawNonce } = require('./signers.cjs');
const { callerContext } = require('./tracers.cjs');

/** @typedef {import('./command.cjs').Context} Context */

/** The largest size that every function accepts. */
const MAX_PLAIN_SIZE = 65_536;

const { randomFillSync: realFillSync } = crypto;

function hookCrypto() {
  replace(crypto, 'randomBytes', (context, real, [size, callback]) => {
    if (callback !== undefined && typeof callback !== 'function') return real(size, callback);
    const isPlain = Number.isInteger(size) && size > 0 && size <= MAX_PLAIN_SIZE;
    return respond(context.generator.draw('bytes', isPlain ? size : real(size).length), callback);
  });
  replace(crypto, 'randomFillSync', (context, real, [buffer, offset, size]) => {
    if (!isPlainBuffer(buffer) || offset !== undefined || size !== undefined) real(buffer, offset, size);
    return fill(context, buffer, offset, size);
  });
  replace(crypto, 'randomFill', (context, real, args) => {
    const callbackIndex = args.findIndex((arg) => typeof arg === 'function');
    if (callbackIndex < 1 || callbackIndex > 3) return real(...args);
    const [buffer, offset, size] = args.slice(0, callbackIndex);
    return respond(fill(context, realFillSync(buffer, offset, size), offset, size), args[callbackIndex]);
  });
  replace(crypto, 'randomInt', (context, real, args) => {
    const [min, max, callback] = args[1] === undefined || typeof args[1] === 'function' ? [0, args[0], args[1]] : args;
    if (callback !== undefined && typeof callback !== 'function') return real(...args);
    real(min, max);
    return respond(min + context.generator.integer(max - min), callback);
  });
  replace(crypto, 'randomUUID', uuid4);
  if ('randomUUIDv7' in crypto) {
    replace(crypto, 'randomUUIDv7', (context, real, args) => {
      real(...args);
      return context.generator.uuid7(context.clock.now());
    });
  }
  // Deprecated aliases of `randomBytes`, which older packages still call.
  for (const name of ['pseudoRandomBytes', 'prng', 'rng']) {
    if (name in crypto) Object.defineProperty(crypto, name, { value: crypto.randomBytes, writable: true, configurable: true });
  }

  // `getRandomValues` of `node:crypto` forwards to this prototype.
  const webCrypto = Object.getPrototypeOf(crypto.webcrypto);
  replace(webCrypto, 'getRandomValues', (context, real, args) => fill(context, isPlainBuffer(args[0]) ? args[0] : real(...args)));
  replace(webCrypto, 'randomUUID', uuid4);
}

/**
 * @param {object} owner
 * @param {string} name
 * @param {(context: Context, real: Function, args: any[]) => unknown} duringCommand
 */
function replace(owner, name, duringCommand) {
  patch(owner, name, (real) => function draw(...args) {
    const context = callerContext();
    if (context === undefined || mayDrawNonce(context)) return Reflect.apply(real, this, args);
    return duringCommand(forCaller(context, draw), real.bind(this), args);
  });
}

/**
 * @param {Context} context
 * @param {Function} real
 * @param {unknown[]} args
 */
function uuid4(context, real, args) {
  real(...args);
  return context.generator.uuid4();
}

/** @param {unknown} buffer */
function isPlainBuffer(buffer) {
  return buffer instanceof Uint8Array && buffer.length <= MAX_PLAIN_SIZE;
}

/**
 * Overwrites part of a buffer. As in Node.js, the offset and size count elements.
 *
 * @param {Context} context
 * @param {ArrayBufferLike | (ArrayBufferView & { BYTES_PER_ELEMENT?: number })} buffer
 * @param {number} [offset]
 * @param {number} [size]
 */
function fill(context, buffer, offset = 0, size = undefined) {
  if (buffer instanceof Uint8Array && offset === 0 && size === undefined) {
    buffer.set(context.generator.draw('bytes', buffer.length));
    return buffer;
  }
  const isView = ArrayBuffer.isView(buffer);
  const elementSize = (isView && buffer.BYTES_PER_ELEMENT) || 1;
  const bytes = isView ? new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.byteLength) : new Uint8Array(buffer);
  const start = Math.trunc(offset * elementSize);
  const length = size === undefined ? bytes.length - start : Math.trunc(size * elementSize);
  bytes.set(context.generator.draw('bytes', length), start);
  return buffer;
}

/**
 * Returns a value, or passes it to the callback if there is one.
 *
 * @param {unknown} value
 * @param {((error: null, value: unknown) => void) | undefined} callback
 */
function respond(value, callback) {
  if (callback === undefined) return value;
  setImmediate(callback, null, value);
  return undefined;
}

module.exports = { hookCrypto };
