// Gives parallel work its own random values, from generator 2 on.
//
// JavaScript has no tasks, and the number of promises depends on caches, chunk sizes and tracers. So a branch starts where
// a program fans out over a list. It is named by its index and never counted, so work that only some replicas do shifts
// nothing. These rules are part of the stored format.
'use strict';

const { isAsyncFunction } = require('node:util').types;
const { patch } = require('./patch.cjs');
const { inheritedContext, runIn } = require('./tracking.cjs');

const NativePromise = Promise;

function hookBranches() {
  // Separate functions, so that V8 can inline each built-in.
  patch(Array.prototype, 'map', (map) => function (callback, receiver) {
    return inheritedContext() ? map.call(this, fanOut(callback), receiver) : map.call(this, callback, receiver);
  });
  patch(Array.prototype, 'flatMap', (flatMap) => function (callback, receiver) {
    return flatMap.call(this, fanOut(callback), receiver);
  });
  patch(Array, 'from', (from) => function (items, callback, receiver) {
    return from.call(this, items, fanOut(callback), receiver);
  });
}

/**
 * Runs each call of an asynchronous callback in a branch. Other callbacks count as such once they return a promise.
 *
 * @param {any} callback
 */
function fanOut(callback) {
  const parent = typeof callback === 'function' ? inheritedContext() : undefined;
  if (!parent?.command.has('taskEntropy')) return callback;
  let isParallel = isAsyncFunction(callback);
  /** @type {(this: unknown, value: unknown, index: number, array?: unknown) => unknown} */
  return function (value, index, array) {
    if (isParallel) return runIn(parent.branch(String(index)), callback, this, array ? [value, index, array] : [value, index]);
    const result = array ? callback.call(this, value, index, array) : callback.call(this, value, index);
    isParallel = result instanceof NativePromise;
    return result;
  };
}

/**
 * Runs each call of a function in a branch.
 *
 * @param {Function} execute
 * @param {(...args: any[]) => string} name Derives the branch's name from the call's arguments.
 */
function branched(execute, name) {
  return (/** @type {any[]} */ ...args) => {
    const parent = inheritedContext();
    if (!parent?.command.has('taskEntropy')) return execute(...args);
    const context = parent.branch(name(...args));
    const result = runIn(context, execute, undefined, args);
    // A generator's body runs in the context of whoever asks for its next value.
    if (result?.[Symbol.toStringTag] === 'AsyncGenerator') {
      patch(result, 'next', (next) => (...values) => runIn(context, next, result, values));
    }
    return result;
  };
}

module.exports = { branched, hookBranches };
