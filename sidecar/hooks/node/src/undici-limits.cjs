// Hands the time limits of an undici request to the sidecar, and turns its `decree-error` into undici's own errors.
'use strict';

const { subscribe, unsubscribe } = require('node:diagnostics_channel');
const { connectionError, createError, failureIn } = require('./failures.cjs');
const { patch, symbolValue } = require('./patch.cjs');
const { pauseDeadlines } = require('./time-limits.cjs');

/** @typedef {import('./routing.cjs').Detour} Detour */
/** @typedef {import('./time-limits.cjs').TimeLimits} TimeLimits */

const CREATE_CHANNEL = 'undici:request:create';

/**
 * @param {Detour} detour
 * @param {object} client The application's.
 * @param {any} options Those of the request.
 * @param {(changes: object) => boolean} send Dispatches the request to the sidecar, with changed options.
 */
function dispatchWithLimits(detour, client, options, send) {
  const { limits } = detour;
  if (limits === undefined) return send({});
  limits.head = options.headersTimeout ?? symbolValue(client, 'headers timeout') ?? 0;
  limits.pause = options.bodyTimeout ?? symbolValue(client, 'body timeout') ?? 0;
  const description = limits.describe();
  if (description !== '') detour.addedHeaders['decree-timeout'] = description;

  // A handler's methods differ among releases and callers, so this changes the request that calls them.
  const follow = (/** @type {any} */ { request }) => followRequest(request, detour, limits);
  subscribe(CREATE_CHANNEL, follow);
  try {
    return send({ bodyTimeout: 0, headersTimeout: 0 });
  } finally {
    unsubscribe(CREATE_CHANNEL, follow);
  }
}

/**
 * @param {any} request
 * @param {Detour} detour
 * @param {TimeLimits} limits
 */
function followRequest(request, detour, limits) {
  const [onHead, ...onEnds] = 'onResponseStart' in request
    ? ['onResponseStart', 'onResponseEnd', 'onResponseError']
    : ['onHeaders', 'onComplete', 'onError'];
  patch(request, onHead, (original) => (status, headers, ...rest) => {
    const failure = failureIn(headers);
    if (failure === undefined) return original.call(request, status, headers, ...rest);
    request.abort(failure.isTimeout ? limits.expire() ?? headersTimeout() : connectionError(failure.message, detour.requested));
    return false;
  });
  const resume = pauseDeadlines(limits.deadlines);
  for (const name of onEnds) {
    patch(request, name, (original) => (...args) => {
      const result = original.apply(request, args);
      resume();
      return result;
    });
  }
}

/** undici's classes recognize their instances by these symbols. */
function headersTimeout() {
  return createError('Headers Timeout Error', {
    name: 'HeadersTimeoutError',
    code: 'UND_ERR_HEADERS_TIMEOUT',
    [Symbol.for('undici.error.UND_ERR')]: true,
    [Symbol.for('undici.error.UND_ERR_HEADERS_TIMEOUT')]: true,
  });
}

module.exports = { dispatchWithLimits };
