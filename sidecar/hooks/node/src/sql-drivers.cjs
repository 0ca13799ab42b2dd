// Finds the connections of better-sqlite3 and `node:sqlite`.
'use strict';

const Module = require('node:module');
const { patch } = require('./patch.cjs');
const { noteConnection, noteReopened } = require('./sql-connections.cjs');

const BUILTIN = 'node:sqlite';
const BUILTIN_IMPORT = /\b(?:from|import)\s*\(?\s*["'`]node:sqlite["'`]/;

let isBuiltinAdapted = false;

/** @param {any} Database The class that better-sqlite3 exports. */
function adaptBetterSqlite(Database) {
  const { prepare } = Database.prototype;
  watchConnections(Database.prototype, {
    name: 'better-sqlite3',
    isOpen: (connection) => connection.open,
    prepare: (connection, sql) => prepare.call(connection, sql).safeIntegers(),
    openPrivate: (connection) => openWithSameAddon(Database, connection),
    functionOptions: { safeIntegers: true },
  });
}

/**
 * @param {any} Database
 * @param {any} connection
 */
function openWithSameAddon(Database, connection) {
  try {
    return new Database(':memory:');
  } catch {
    // The application passes `nativeBinding`, as most bundles do. The connection holds an object of that addon.
    const native = connection[Object.getOwnPropertySymbols(connection)[0]];
    return new Database(':memory:', { nativeBinding: { Database: native.constructor, isInitialized: true } });
  }
}

/** Waits until the application loads `node:sqlite`, because loading it prints a warning in some releases. */
function hookBuiltinSqlite() {
  if (!Module.isBuiltin(BUILTIN)) return;
  /** @type {(load: Function) => (this: unknown, ...args: unknown[]) => unknown} */
  const adapting = (load) => function (...args) {
    const exports = Reflect.apply(load, this, args);
    if (args[0] === BUILTIN) adaptBuiltin(exports);
    return exports;
  };
  patch(Module, '_load', adapting);
  patch(process, 'getBuiltinModule', adapting);
}

/**
 * An `import` of a built-in module calls neither of those functions.
 *
 * @param {string} source A module that is being loaded.
 */
function noteSqliteImport(source) {
  if (isBuiltinAdapted || !source.includes(BUILTIN) || !Module.isBuiltin(BUILTIN)) return;
  if (BUILTIN_IMPORT.test(source)) adaptBuiltin(require(BUILTIN));
}

/** @param {any} exports */
function adaptBuiltin({ DatabaseSync }) {
  if (isBuiltinAdapted) return;
  isBuiltinAdapted = true;
  const { prepare } = DatabaseSync.prototype;
  /** @type {import('./sql-connections.cjs').Driver} */
  const driver = {
    name: BUILTIN,
    // Early releases lack the property.
    isOpen: (connection) => connection.isOpen !== false,
    prepare(connection, sql) {
      const statement = prepare.call(connection, sql);
      statement.setReadBigInts(true);
      return statement;
    },
    openPrivate: () => new DatabaseSync(':memory:'),
    functionOptions: { useBigIntArguments: true },
  };
  watchConnections(DatabaseSync.prototype, driver);
  patch(DatabaseSync.prototype, 'open', (open) => function (...args) {
    const result = Reflect.apply(open, this, args);
    noteReopened(this, driver);
    return result;
  });
}

/**
 * Wraps the methods that compile SQL. Replacing the constructor would change the identity of the class.
 *
 * @param {object} prototype
 * @param {import('./sql-connections.cjs').Driver} driver
 */
function watchConnections(prototype, driver) {
  for (const name of ['prepare', 'exec', 'createTagStore']) {
    if (!(name in prototype)) continue;
    patch(prototype, name, (compile) => function (...args) {
      noteConnection(this, driver);
      return Reflect.apply(compile, this, args);
    });
  }
}

module.exports = { adaptBetterSqlite, hookBuiltinSqlite, noteSqliteImport };
