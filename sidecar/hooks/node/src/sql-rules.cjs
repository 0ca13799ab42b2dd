// Hands better-sqlite3's class to the hook, also in a bundle.
'use strict';

const { code } = require('./rewrite.cjs');
const { RUNTIME } = require('./runtime.cjs');

/** @type {import('./rewrite.cjs').Rule[]} */
const SQL_RULES = [
  {
    // This assignment follows those of `prepare` and `exec`.
    marker: '.prototype.unsafeMode',
    pattern: () => code`<database>\.prototype\.unsafeMode = ID\.unsafeMode(?= [;,] (?!\s|__decree))`,
    rewrite: (text, { database }) => `${text},${RUNTIME}.adaptBetterSqlite(${database})`,
  },
];

module.exports = { SQL_RULES };
