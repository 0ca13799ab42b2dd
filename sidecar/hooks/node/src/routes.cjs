// Finds the promises that request listeners and route functions return, which Node.js and the frameworks drop or hide.
'use strict';

const { isPromise } = require('node:util').types;
const { currentWork, noteFailure } = require('./work.cjs');

/** Marks the request of a command whose handler is tracked. */
const TRACKED = Symbol('decree.tracked');

/**
 * Adds a function's result to the current handler if it is a promise, and returns it.
 *
 * @param {unknown} result
 */
function routeResult(result) {
  if (result !== undefined) {
    const work = currentWork();
    if (work !== undefined && isPromise(result)) work.addPromise(result);
  }
  return result;
}

/**
 * Calls `emit`, and passes the listeners' results to `routeResult`.
 *
 * Wrappers take the listeners' place until the first one runs, so the application never sees them.
 *
 * @this {any} An event emitter.
 * @param {Function} emit
 * @param {any[]} args
 */
function emitWithResults(emit, args) {
  const [event] = args;
  const events = this._events;
  const listeners = events?.[event];
  if (listeners === undefined) return Reflect.apply(emit, this, args);

  const restore = () => {
    if (events[event] === wrappers) events[event] = listeners;
  };
  const wrap = (/** @type {Function} */ listener) => (/** @type {unknown[]} */ ...values) => {
    restore();
    return routeResult(Reflect.apply(listener, this, values));
  };
  const wrappers = Array.isArray(listeners) ? listeners.map(wrap) : wrap(listeners);
  events[event] = wrappers;
  try {
    return Reflect.apply(emit, this, args);
  } finally {
    restore();
  }
}

/**
 * Takes note of an error that has reached Express's final handler after the headers were sent. Returns whether the
 * response is complete, and `request` is a command with a tracked handler.
 *
 * @param {any} request
 */
function failsAfterAnswer(request) {
  noteFailure();
  return request[TRACKED] === true && request.res?.writableEnded === true;
}

module.exports = { TRACKED, emitWithResults, failsAfterAnswer, routeResult };
