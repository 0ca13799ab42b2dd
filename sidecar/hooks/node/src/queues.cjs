// Makes queue libraries run each item in the context that queued it.
//
// A queue starts an item when the previous one finishes, and so in the previous item's context. A command that waits
// behind a read would get real values, and a read that waits behind a command would use up the command's.
'use strict';

const { packagePath, patch } = require('./patch.cjs');
const { code } = require('./rewrite.cjs');
const { RUNTIME } = require('./runtime.cjs');
const { bind, callingContext, runIn } = require('./tracking.cjs');

/**
 * Rules for queues that are private to a module, or that are published as ES modules.
 *
 * @type {import('./rewrite.cjs').Rule[]}
 */
const QUEUE_RULES = [
  {
    // PouchDB's read and write locks.
    marker: '_queue.push({',
    pattern: () => code`_queue\.push\(\{ fun: <task>(?=, args: ID, type: ["'](?:read|write))`,
    rewrite: bindLastName,
  },
  {
    // p-limit 3 and 4. Later versions keep the context themselves.
    marker: '.enqueue(',
    pattern: () => code`\.enqueue\(ID\.bind\((?:null|undefined|void 0), <task>(?=, ID, (?:\.\.\.)?[\w$]+\)\))`,
    rewrite: bindLastName,
  },
  {
    // p-queue 6 and 9.
    marker: 'async add(',
    pattern: () => code`async add\(<task>, ID = \{\}\) \{(?!;)(?=[^]{1,2000}?new Promise\([^]{1,500}?= async \(\) => \{[^]{0,300}?this\.[#\w$]+\+\+)`,
    rewrite: (text, { task }) => `${text};${task}=${RUNTIME}.bind(${task});`,
  },
];

/**
 * @param {string} text Code that ends with the name of a task.
 * @param {Record<string, string>} names
 */
function bindLastName(text, { task }) {
  return `${text.slice(0, -task.length)}${RUNTIME}.bind(${task})`;
}

/**
 * Adapters for CommonJS files, by their path in `node_modules`.
 *
 * @type {Map<string, (module: { exports: any }) => void>}
 */
const ADAPTERS = new Map([
  ['async/dist/async.js', adaptAsync],
  ['async/lib/async.js', adaptAsync],
  ['async/queue.js', adaptAsyncFactory],
  ['async/priorityQueue.js', adaptAsyncFactory],
  ['async-lock/lib/index.js', (module) => patch(module.exports.prototype, 'acquire', bindArguments)],
  ['bluebird/js/release/bluebird.js', (module) => module.exports.config({ asyncHooks: true })],
  ['fastq/queue.js', adaptFastq],
  ['immediate/lib/index.js', adaptImmediate],
]);

/**
 * @param {{ exports: any }} module A module that has just been evaluated.
 * @param {string} filename
 */
function adaptQueueExports(module, filename) {
  const adapter = ADAPTERS.get(packagePath(filename));
  try {
    adapter?.(module);
  } catch {
    // A version with other exports must still load.
  }
}

/** @param {{ exports: any }} module */
function adaptAsync({ exports }) {
  for (const owner of [exports, exports.default]) {
    for (const name of ['queue', 'priorityQueue']) {
      if (owner?.[name]) patch(owner, name, (create) => followTasks(create, true));
    }
  }
}

/** @param {{ exports: any }} module */
function adaptAsyncFactory(module) {
  patch(module, 'exports', (create) => followTasks(create, true));
}

/** @param {{ exports: any }} module */
function adaptFastq(module) {
  patch(module, 'exports', (create) => followTasks(create, false));
  patch(module.exports, 'promise', (create) => followTasks(create, false));
}

/** @param {{ exports: any }} module */
function adaptImmediate(module) {
  patch(module, 'exports', (schedule) => (task, ...args) => schedule(bind(task), ...args));
}

/**
 * @param {Function} method
 * @returns {(this: unknown, ...args: unknown[]) => unknown}
 */
function bindArguments(method) {
  return function (...args) {
    return Reflect.apply(method, this, args.map(bind));
  };
}

/**
 * Wraps the factory of a queue that passes each task to one worker function.
 *
 * @param {Function} create
 * @param {boolean} spreadsArrays Whether pushing an array queues its elements.
 * @returns {(this: unknown, ...args: any[]) => unknown}
 */
function followTasks(create, spreadsArrays) {
  return function (...args) {
    /**
     * The contexts of the waiting tasks. Equal tasks run in the order in which they were queued.
     *
     * @type {Map<unknown, (import('./command.cjs').Context | undefined)[]>}
     */
    const waiting = new Map();
    const workerIndex = args.findIndex((arg) => typeof arg === 'function');
    if (workerIndex < 0) return Reflect.apply(create, this, args);
    args[workerIndex] = new Proxy(args[workerIndex], {
      apply(worker, receiver, workerArgs) {
        const contexts = waiting.get(workerArgs[0]);
        if (contexts === undefined) return Reflect.apply(worker, receiver, workerArgs);
        if (contexts.length === 1) waiting.delete(workerArgs[0]);
        return runIn(contexts.shift(), worker, receiver, workerArgs);
      },
    });

    const queue = Reflect.apply(create, this, args);
    for (const name of ['push', 'unshift', 'pushAsync', 'unshiftAsync']) {
      if (typeof queue[name] !== 'function') continue;
      patch(queue, name, (add) => function (data, ...rest) {
        // Forget tasks that were removed without running.
        if (typeof queue.length === 'function' && queue.length() === 0) waiting.clear();
        for (const task of spreadsArrays && Array.isArray(data) ? data : [data]) {
          const contexts = waiting.get(task) ?? [];
          contexts.push(callingContext());
          waiting.set(task, contexts);
        }
        return add.call(this, data, ...rest.map(bind));
      });
    }
    return queue;
  };
}

module.exports = { QUEUE_RULES, adaptQueueExports };
