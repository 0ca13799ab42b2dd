// Gives SQLite connections the hook's functions, from the process's first command of generator 5 on.
//
// The replacements are slower than the built-in functions, so until that command the hook only remembers the connections.
// SQLite then recompiles their prepared statements by itself.
'use strict';

const { FIRST_GENERATOR } = require('./capabilities.cjs');
const { warn } = require('./report.cjs');
const { sqlFunctions } = require('./sql-functions.cjs');

/**
 * What differs between the libraries.
 *
 * @typedef {object} Driver
 * @property {string} name
 * @property {(connection: any) => boolean} isOpen
 * @property {(connection: any, sql: string) => any} prepare The statement returns integers as `bigint`.
 * @property {(connection: any) => object} openPrivate Opens an empty database with the same build of SQLite.
 * @property {object} functionOptions What makes a function receive integers as `bigint`.
 */

/** @typedef {{ reference: WeakRef<object>, driver: Driver, hasWarned: boolean }} Pending */

let isActive = false;
/** @type {WeakSet<object>} */
const known = new WeakSet();
/** @type {Set<Pending>} */
const pending = new Set();
const collected = new FinalizationRegistry((/** @type {Pending} */ entry) => pending.delete(entry));
/** @type {Map<Driver, import('./sql-functions.cjs').SqlFunction[]>} */
const functionsByDriver = new Map();
/**
 * The names of the libraries in use, and whether an earlier generator has been reported for each.
 *
 * @type {Map<string, boolean>}
 */
const libraries = new Map();

/**
 * Call this before a connection compiles SQL.
 *
 * @param {object} connection
 * @param {Driver} driver
 */
function noteConnection(connection, driver) {
  if (known.has(connection) || !driver.isOpen(connection)) return;
  known.add(connection);
  if (!libraries.has(driver.name)) libraries.set(driver.name, false);
  const entry = { reference: new WeakRef(connection), driver, hasWarned: false };
  if (isActive && cover(entry)) return;
  pending.add(entry);
  collected.register(connection, entry);
}

/**
 * A connection that is opened again has lost its functions.
 *
 * @param {object} connection
 * @param {Driver} driver
 */
function noteReopened(connection, driver) {
  known.delete(connection);
  noteConnection(connection, driver);
}

/** @param {import('./command.cjs').Command} command A command that is about to run. */
function coverConnections(command) {
  if (!command.has('sqlValues')) {
    warnOfEarlierGenerator();
    return;
  }
  isActive = true;
  for (const entry of pending) {
    if (cover(entry)) pending.delete(entry);
  }
}

function warnOfEarlierGenerator() {
  for (const [name, isReported] of libraries) {
    if (isReported) continue;
    libraries.set(name, true);
    warn(`the hook does not cover SQL's time and random values in ${name} below generator ${FIRST_GENERATOR.sqlValues}. `
      + 'Replicas diverge if a command stores or returns them.');
  }
}

/**
 * Returns false if the next command should try again. SQLite refuses while a statement is being iterated.
 *
 * @param {Pending} entry
 */
function cover(entry) {
  const connection = entry.reference.deref();
  if (connection === undefined || !entry.driver.isOpen(connection)) return true;
  try {
    defineFunctions(connection, entry.driver);
    return true;
  } catch (error) {
    if (!entry.hasWarned) {
      warn(`the hook could not replace SQL's time and random functions in a connection of ${entry.driver.name} (${error}). `
        + 'Replicas diverge if a command stores or returns their values.');
    }
    entry.hasWarned = true;
    return false;
  }
}

/**
 * @param {any} connection
 * @param {Driver} driver
 */
function defineFunctions(connection, driver) {
  /** @type {(sql: string) => any[][]} */
  const query = (sql) => driver.prepare(connection, sql).all().map(Object.values);
  // An untrusted schema cannot call application-defined functions, so its defaults and indexes would fail.
  if (query('PRAGMA trusted_schema')[0]?.[0] === 0n) throw new Error('trusted_schema is off');
  const builtins = new Set();
  // The application's own function has priority. With a fixed number of arguments, SQLite already prefers it.
  const overridden = new Set();
  for (const [name, isBuiltin, , , argumentCount] of query('PRAGMA function_list')) {
    if (isBuiltin) builtins.add(name);
    else if (argumentCount === -1n) overridden.add(name);
  }
  for (const { name, deterministic, run } of functionsOf(driver, connection)) {
    if (!builtins.has(name) || overridden.has(name)) continue;
    connection.function(name, { ...driver.functionOptions, deterministic, varargs: true }, run);
  }
}

/**
 * @param {Driver} driver
 * @param {object} connection
 */
function functionsOf(driver, connection) {
  const functions = functionsByDriver.get(driver) ?? sqlFunctions(builtinCaller(driver, driver.openPrivate(connection)));
  functionsByDriver.set(driver, functions);
  return functions;
}

/**
 * @param {Driver} driver
 * @param {object} privateConnection
 * @returns {import('./sql-functions.cjs').CallBuiltin}
 */
function builtinCaller(driver, privateConnection) {
  /** @type {Map<string, any>} */
  const statements = new Map();
  return (name, args) => {
    const sql = `SELECT ${name}(${args.map(() => '?')}) AS value`;
    if (!statements.has(sql)) statements.set(sql, driver.prepare(privateConnection, sql));
    return statements.get(sql).get(...args).value;
  };
}

module.exports = { coverConnections, noteConnection, noteReopened };
