// SQLite's time and random functions with a command's values. The stream's name is part of the stored format.
//
// JavaScript cannot reach SQLite's clock. Each replacement therefore substitutes the time for 'now', and calls the
// built-in function on a private connection. That also validates the arguments exactly as usual.
'use strict';

const { forCaller } = require('./callers.cjs');
const { currentContext } = require('./tracking.cjs');

/** @typedef {(name: string, args: unknown[]) => any} CallBuiltin Integers are `bigint` in both directions. */

/**
 * @typedef {object} SqlFunction
 * @property {string} name
 * @property {boolean} deterministic SQLite then allows it in indexes, and evaluates a constant call once per statement.
 * @property {(...args: unknown[]) => unknown} run
 */

const STREAM = 'sqlite';
/** Like SQLite, avoid the one value for which `abs(random())` overflows. */
const MIN_RANDOM = 1n - 2n ** 63n;

/**
 * Each date function, and the positions of its arguments that are time values.
 *
 * @type {Record<string, number[]>}
 */
const DATE_FUNCTIONS = { date: [0], time: [0], datetime: [0], julianday: [0], unixepoch: [0], strftime: [1], timediff: [0, 1] };
const KEYWORDS = { current_date: 'date', current_time: 'time', current_timestamp: 'datetime' };
const NOW = /^(?:now|subsec|subsecond)$/i;

/**
 * @param {CallBuiltin} callBuiltin
 * @returns {SqlFunction[]}
 */
function sqlFunctions(callBuiltin) {
  /** @type {(name: string, builtin: string) => SqlFunction} */
  const dateFunction = (name, builtin) => ({
    name,
    deterministic: true,
    run: (...args) => callBuiltin(builtin, withCommandTime(builtin, args)),
  });
  return [
    ...Object.keys(DATE_FUNCTIONS).map((name) => dateFunction(name, name)),
    ...Object.entries(KEYWORDS).map(([name, builtin]) => dateFunction(name, builtin)),
    { name: 'random', deterministic: false, run: (...args) => commandInteger() ?? callBuiltin('random', args) },
    { name: 'randomblob', deterministic: false, run: (...args) => replaceBlob(callBuiltin('randomblob', args)) },
  ];
}

function coveredContext() {
  const context = currentContext();
  return context?.command.has('sqlValues') ? context : undefined;
}

/**
 * @param {string} name A date function.
 * @param {unknown[]} given Its arguments.
 */
function withCommandTime(name, given) {
  const context = coveredContext();
  if (context === undefined) return given;
  const positions = DATE_FUNCTIONS[name];
  const args = given.length === positions[0] ? [...given, 'now'] : [...given];
  for (const position of positions) {
    const value = args[position];
    if (typeof value !== 'string' || !NOW.test(value)) continue;
    args[position] = new Date(context.clock.now()).toISOString();
    // As a time value, 'subsec' means 'now' with that modifier.
    if (value.toLowerCase() !== 'now' && name !== 'timediff') args.push(value);
  }
  return args;
}

/** @param {number} size */
function commandBytes(size) {
  const context = coveredContext();
  return context && forCaller(context).generator.draw(STREAM, size);
}

function commandInteger() {
  const value = commandBytes(8)?.readBigInt64BE();
  return value !== undefined && value < MIN_RANDOM ? MIN_RANDOM : value;
}

/** @param {Uint8Array} real */
function replaceBlob(real) {
  return commandBytes(real.length) ?? real;
}

module.exports = { sqlFunctions };
