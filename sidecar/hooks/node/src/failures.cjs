// Reads the sidecar's `decree-error`, and builds errors that look like Node.js's own but are equal in all replicas.
'use strict';

const { headerValue } = require('./targets.cjs');

const FAILURE = /^(timeout|connect)(?: (.*))?$/;

/**
 * Returns the failure that a response stands for, if any.
 *
 * @param {unknown} headers
 */
function failureIn(headers) {
  const match = FAILURE.exec(headerValue(headers, 'decree-error') ?? '');
  return match === null ? undefined : { isTimeout: match[1] === 'timeout', message: match[2] ?? match[1] };
}

/**
 * @param {string} message
 * @param {import('./targets.cjs').Address} address
 */
function connectionError(message, { host, port }) {
  return createError(message, { code: 'ECONNREFUSED', syscall: 'connect', address: host, port });
}

/**
 * @param {string} message
 * @param {object} properties
 */
function createError(message, properties) {
  return withoutStack(Object.assign(new Error(message), properties));
}

/**
 * Removes the frames, whose paths differ between replicas.
 *
 * @param {Error} error
 */
function withoutStack(error) {
  error.stack = String(error);
  return error;
}

module.exports = { connectionError, createError, failureIn, withoutStack };
