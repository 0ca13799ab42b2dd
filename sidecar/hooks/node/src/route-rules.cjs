// Makes frameworks pass the results of route functions to the hook. Koa and Hono need no rule: their listeners await them.
'use strict';

const { code } = require('./rewrite.cjs');
const { RUNTIME } = require('./runtime.cjs');

/** @param {string} call */
function passResult(call) {
  return `${RUNTIME}.routeResult(${call})`;
}

/** A call of the function that a layer has taken from `this.handle`, for a request or for an error. */
function layerCall() {
  return code`(?<=(?:[{=(]|\breturn) )(?<!routeResult\()<fn>\(ID, ID, ID(?:, ID)?\)(?! \{)(?<=[^\w$.]<fn> = this\.handle;? if \(<fn>\.length[^]{1,1500})`;
}

/** @type {import('./rewrite.cjs').Rule[]} */
const ROUTE_RULES = [
  // Express 4.
  { marker: 'prototype.handle_request', pattern: layerCall, rewrite: passResult },
  // The router of Express 5.
  { marker: 'prototype.handleRequest', pattern: layerCall, rewrite: passResult },
  {
    // After an error in a route that has responded, Express destroys the connection. The next command may be on it.
    marker: 'after headers sent',
    pattern: () => code`(?<=after headers sent["'], ID\);? if \()<request>\.socket(?=\))`,
    rewrite: (text, { request }) => `${text} && !${RUNTIME}.failsAfterAnswer(${request})`,
  },
  {
    // Fastify's routes.
    marker: '.handler(',
    pattern: () => code`(?<=try \{ ID = )ID(?:\[ID\]|\.context)?\.handler\(ID, ID\)(?=;? \} catch)`,
    rewrite: passResult,
  },
  {
    // Fastify only logs the exception of a route that has responded.
    marker: '.handler(',
    pattern: () => code`(?<=try \{ ID = [^;{}]{1,100}\.handler\(ID, ID\)\)?;? \} catch \(ID\) )\{(?![^;]{1,80}\.noteFailure\()`,
    rewrite: () => `{${RUNTIME}.noteFailure();`,
  },
  {
    // Fastify's hooks, including `onResponse`.
    marker: 'onResponseHookRunner',
    pattern: () => code`(?<=try \{ ID = )ID\(ID\[ID\+\+\], ID, ID, ID\)`,
    rewrite: passResult,
  },
];

module.exports = { ROUTE_RULES };
