// Keeps what HTTP clients do only when they are new, busy or slow from shifting a command's values or failing its calls.
'use strict';

const { code } = require('./rewrite.cjs');
const { RUNTIME, runtime } = require('./runtime.cjs');

/** @type {import('./rewrite.cjs').Rule[]} */
const CLIENT_RULES = [
  {
    // Before their first upload, the clients of OpenAI and Anthropic encode a form as a test, which draws a boundary.
    marker: 'data:,',
    pattern: () => code`= (?=\(async \(\) => \{ try \{ (?:const|let|var) ID (?:= \(?|; if \() ["']Response["'] in)`,
    rewrite: (text) => `${text}${RUNTIME}.outside`,
  },
  {
    // An undici pool with a connection limit queues a request, and dispatches it when another one finishes.
    marker: '.handler)',
    pattern: () => code`(?<=\]\.push\()\{ opts(?:: ID)?, handler(?:: ID)? \}`,
    rewrite: (text) => `${RUNTIME}.queued(${text})`,
  },
  {
    marker: '.handler)',
    pattern: () => code`(?<=!)ID\.dispatch\(<item>\.opts, <item>\.handler\)`,
    rewrite: (text, { item }) => `${RUNTIME}.dequeued(${item},()=>${text})`,
  },
  {
    // Without redirects, axios runs a timer of its own beside the request's timeout.
    marker: 'connectPhaseTimer = setTimeout',
    pattern: () => code`(?<=connectPhaseTimer = )setTimeout\(ID, ID\)(?=; \} <request>\.setTimeout\()`,
    rewrite: (text, { request }) => `${RUNTIME}.isTimedBySidecar(${request})?undefined:${text}`,
  },
  {
    // For HTTP/2, the AWS SDK signs `:authority` instead of `host`. HTTP/1.1 cannot carry that header.
    marker: ':authority',
    pattern: () => code`(?<=\.indexOf\(["']h2["']\) >= 0 && )!<request>\.headers\[["']:authority["']\]`,
    rewrite: (text, { request }) => `!${RUNTIME}.leavesHttp2(${request})&&${text}`,
  },
];

/**
 * Returns the callback to use if a timer manages undici's connections, and `undefined` for any other timer.
 *
 * Whether these timers expire depends on the pool and on how long a call takes, so they must not count as waits.
 *
 * @param {Function} callback
 * @returns {any}
 */
function connectionTimer(callback) {
  const source = Function.prototype.toString.call(callback);
  // One timer drives the timeouts of all requests. In early versions it reads the wall clock.
  if (source.includes('fastNow')) return runtime.outside(callback);
  if (source.includes('onParserTimeout') || source.includes('kIdleSocketValidation')) return runtime.bind(callback);
  return undefined;
}

module.exports = { CLIENT_RULES, connectionTimer };
