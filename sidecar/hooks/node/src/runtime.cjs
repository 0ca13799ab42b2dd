// The functions that adapted library sources call.
'use strict';

const { randomInt } = require('node:crypto');
const { branched } = require('./branches.cjs');
const { forCaller } = require('./callers.cjs');
const { isTimedBySidecar } = require('./detour-agent.cjs');
const { countsFromEpoch } = require('./monotonic.cjs');
const { failsAfterAnswer, routeResult } = require('./routes.cjs');
const { reachesUpstream } = require('./routing.cjs');
const { adaptBetterSqlite } = require('./sql-drivers.cjs');
const { createTarget } = require('./targets.cjs');
const { callerContext } = require('./tracers.cjs');
const { bind, callingContext, currentContext, runIn } = require('./tracking.cjs');
const { recordingContext } = require('./traffic.cjs');
const { noteFailure } = require('./work.cjs');

/** @typedef {import('./capabilities.cjs').Capability} Capability */

/** The name of a hidden global variable, which any module can reach without an import. */
const RUNTIME = '__decreeHook';

/** @type {WeakSet<object>} */
const commandPools = new WeakSet();
/**
 * For each piece of library state: whose values it holds now, and the saved values of everyone else.
 *
 * @type {WeakMap<object, { owner: object, saved: WeakMap<object, any> }>}
 */
const slots = new WeakMap();
/** The owner of library state outside commands. Inside one, the owner is its generator. */
const OUTSIDE = {};
/** @type {object[]} */
const siteKeys = [];
/** @type {WeakMap<object, import('./command.cjs').Context | undefined>} */
const queuedBy = new WeakMap();

/**
 * Saves library state for the context that used it last, and returns that of the current context.
 *
 * @template T
 * @param {object} key
 * @param {T} state
 * @param {T} initial What the library starts with. Every command starts from it, as if the process were new.
 * @param {Capability} [capability] What a command needs to have its own state.
 * @returns {T}
 */
function exchange(key, state, initial, capability) {
  const context = callerContext();
  const hasOwnState = context !== undefined && (capability === undefined || context.command.has(capability));
  const owner = hasOwnState ? context.generator : OUTSIDE;
  const slot = slots.get(key) ?? { owner: OUTSIDE, saved: new WeakMap() };
  if (slot.owner === owner) return state;
  slot.saved.set(slot.owner, state);
  slot.owner = owner;
  slots.set(key, slot);
  return slot.saved.get(owner) ?? initial;
}

const runtime = {
  adaptBetterSqlite,
  bind,
  branched,
  countsFromEpoch,
  failsAfterAnswer,
  isTimedBySidecar,
  noteFailure,
  routeResult,

  /** Returns the ID of a command's next LangGraph checkpoint, or `undefined` if LangGraph should generate it. */
  checkpointId() {
    const command = currentContext()?.command;
    return command?.has('orderedIds') ? command.nextOrderedUuid() : undefined;
  },

  /**
   * Returns an integer from the operating system's randomness, also during start-up and in a command.
   *
   * @param {number} limit
   */
  realInteger: (limit) => runIn(undefined, randomInt, undefined, [limit]),

  /** `Math.random` for a tracer. */
  tracerRandom() {
    const command = currentContext()?.command;
    return command === undefined || command.has('realTracers') ? runIn(undefined, Math.random, Math, []) : Math.random();
  },

  /**
   * Binds a function to "no command".
   *
   * @param {Function} callback
   */
  outside: (callback) => runIn(undefined, bind, undefined, [callback]),

  /**
   * Records the context that queues an item, and returns the item.
   *
   * @param {object} item
   */
  queued(item) {
    queuedBy.set(item, callingContext());
    return item;
  },

  /**
   * Calls a function in the context that queued an item, if that was recorded.
   *
   * @param {object} item
   * @param {Function} callback
   */
  dequeued: (item, callback) => (queuedBy.has(item) ? runIn(queuedBy.get(item), callback, undefined, []) : callback()),

  /**
   * Returns whether the sidecar sends a request that the AWS SDK has prepared for HTTP/2.
   *
   * @param {{ protocol: string, hostname: string, port?: number, path: string }} request
   */
  leavesHttp2: ({ protocol, hostname, port, path }) => recordingContext() !== undefined
    && reachesUpstream(createTarget(protocol, hostname, port, path)),

  inCommand: () => currentContext() !== undefined,

  /** Returns a command's 16 bytes for a UUID, or `undefined` outside a command. */
  uuidBytes() {
    const context = callerContext();
    return context && new Uint8Array(forCaller(context).generator.draw('uuid', 16));
  },

  /**
   * A command takes no bytes from an existing pool, and nobody reuses a pool that a command filled.
   *
   * @param {object} pool
   */
  needsNewPool: (pool) => currentContext() !== undefined || commandPools.has(pool),

  /**
   * @param {number} needed
   * @param {number} poolSize
   */
  allocatePool(needed, poolSize) {
    if (currentContext() === undefined) return Buffer.allocUnsafe(poolSize);
    const pool = Buffer.alloc(needed);
    commandPools.add(pool);
    return pool;
  },

  /**
   * Gives a state object the properties of the current context.
   *
   * @param {Record<string, unknown>} state
   * @param {Capability} [capability]
   */
  localObject(state, capability) {
    const saved = { ...state };
    const local = exchange(state, saved, {}, capability);
    if (local === saved) return state;
    for (const name of Object.keys(state)) state[name] = undefined;
    return Object.assign(state, local);
  },

  /**
   * Returns the current context's values for a library's variables.
   *
   * @param {number} site
   * @param {unknown[]} values
   * @param {unknown[]} initial
   */
  localVariables: (site, values, initial) => exchange((siteKeys[site] ??= {}), values, initial),
};

/** Returns false if another copy of the hook is already installed. */
function exposeRuntime() {
  return !(RUNTIME in globalThis) && Reflect.defineProperty(globalThis, RUNTIME, { value: runtime });
}

module.exports = { RUNTIME, exposeRuntime, runtime };
