// Warns when the application loads a package that is known to escape the hook.
'use strict';

const { warn } = require('./report.cjs');

/** The packages that have not been reported yet, and which of their values escape. The manual has the same list. */
const unreported = new Map([
  ['@duckdb/node-api', "SQL's time, random values and UUIDs"],
  ['@napi-rs/uuid', 'UUIDs'],
  ['@node-rs/argon2', 'salts'],
  ['@node-rs/bcrypt', 'salts'],
  ['@paralleldrive/cuid2', 'IDs'],
  ['bson', 'new ObjectIds'],
  ['jsrsasign', 'new keys and randomized signatures'],
  ['sm-crypto', 'new keys and randomized signatures'],
  ['sm-crypto-v2', 'new keys and randomized signatures'],
  ['sodium-native', 'random bytes and salts'],
  ['sqlite3', "SQL's time and random values"],
  ['uid', 'IDs'],
  ['ulid', 'monotonic IDs'],
  ['uuidv7', 'UUIDs'],
]);

/** @param {string} file A module that is being loaded. */
function warnIfUncovered(file) {
  const name = /^.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(file)?.[1] ?? '';
  const values = unreported.get(name);
  if (!unreported.delete(name)) return;
  warn(`the hook does not cover ${values} in ${name}. Replicas diverge if a command stores or returns them.`);
}

module.exports = { warnIfUncovered };
