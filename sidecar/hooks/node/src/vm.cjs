// Replaces `Date` and `Math.random` in `vm` contexts, each of which has its own. Node-RED runs user code in them.
//
// The replacements are created inside the context and only receive numbers, so they expose none of the outer objects.
'use strict';

const { Script, isContext } = require('node:vm');
const { replaceDate } = require('./date.cjs');
const { commandFloat } = require('./math.cjs');
const { patch } = require('./patch.cjs');
const { wallTime } = require('./tracers.cjs');

// A built-in that the application passed in from outside has another realm's prototype, and is already replaced.
const SETUP_SOURCE = `(wallTime, commandFloat) => {
  'use strict';
  if (Date.__proto__ === (() => {}).__proto__) (${replaceDate})(wallTime);
  if (Math.__proto__ === {}.__proto__) {
    const realRandom = Math.random;
    Math.random = function random() { return commandFloat(random) ?? realRandom(); };
  }
}`;

function hookVmContexts() {
  const prepared = new WeakSet();
  /** @type {Script | undefined} */
  let setup;
  // `runInNewContext` and the functions of `node:vm` all call this method.
  patch(Script.prototype, 'runInContext', (run) => function (sandbox, ...rest) {
    if (!prepared.has(sandbox) && isContext(sandbox)) {
      prepared.add(sandbox);
      try {
        run.call((setup ??= new Script(SETUP_SOURCE)), sandbox)(wallTime, commandFloat);
      } catch {
        // The application removed or froze these built-ins. Its script must still run.
      }
    }
    return run.call(this, sandbox, ...rest);
  });
}

module.exports = { hookVmContexts };
