// The functions that adapted library sources call.
'use strict';

const { bind, currentContext } = require('./tracking.cjs');

/** @typedef {import('./command.cjs').Context} Context */

const RUNTIME_KEY = 'decree.hook';
/** An expression for the runtime that is valid in any module. */
const RUNTIME = `globalThis[Symbol.for('${RUNTIME_KEY}')]`;

/** @type {WeakSet<object>} */
const commandPools = new WeakSet();
/**
 * For each piece of library state, the context whose values it holds now, and the values for code outside commands.
 *
 * @type {WeakMap<object, { owner?: Context, outside?: unknown }>}
 */
const slots = new WeakMap();
/** @type {object[]} */
const siteKeys = [];

/**
 * Saves library state for the context that used it last, and returns that of the current context.
 *
 * @template T
 * @param {object} key
 * @param {T} state
 * @param {T} initial What the library starts with. Every command starts from it, as if the process were new.
 * @returns {T}
 */
function exchange(key, state, initial) {
  const context = currentContext();
  const slot = slots.get(key) ?? {};
  if (slot.owner === context) return state;
  if (slot.owner === undefined) slot.outside = state;
  else (slot.owner.locals ??= new Map()).set(key, state);
  slot.owner = context;
  slots.set(key, slot);
  return context === undefined ? slot.outside : (context.locals?.get(key) ?? initial);
}

const runtime = {
  bind,

  inCommand: () => currentContext() !== undefined,

  /** Returns a command's 16 bytes for a UUID, or `undefined` outside a command. */
  uuidBytes() {
    const bytes = currentContext()?.generator.draw('uuid', 16);
    return bytes && new Uint8Array(bytes);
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
   */
  localObject(state) {
    const saved = { ...state };
    const local = exchange(state, saved, {});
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
  const key = Symbol.for(RUNTIME_KEY);
  return !(key in globalThis) && Reflect.defineProperty(globalThis, key, { value: runtime });
}

module.exports = { RUNTIME, exposeRuntime };
