// SQL's time and random functions. The values are a stored format.
'use strict';

const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { describe, test } = require('node:test');
const esbuild = require('esbuild');
const { buildBetterSqlite } = require('./support/better-sqlite3.cjs');
const { LOG_TIME, NODE, commandHeader, createHookDirectory, startReplica } = require('./support/replica.cjs');

const BETTER_SQLITE = process.env.DECREE_TEST_BETTER_SQLITE ?? path.join(buildBetterSqlite(), 'better-sqlite3');
const TIMESTAMP = '2023-11-14 22:13:20';
const noBuiltin = spawnSync(NODE, ['-e', 'require("node:sqlite")']).status !== 0 && 'this runtime lacks node:sqlite';

const command = (options) => ({ 'decree-hook': commandHeader({ version: 5, time: LOG_TIME + 123, ...options }) });

/** A handler that opens `shared.db`. `shared.value` evaluates an expression in it. */
async function open({ shared }, source, options) {
  const Database = await eval(source);
  shared.open = () => new Database(':memory:', options ?? {});
  shared.db = shared.open();
  shared.value = (expression, db = shared.db) => db.prepare(`SELECT ${expression} AS value`).get().value;
}

const value = ({ shared }, expression) => shared.value(expression);
const exec = ({ shared }, sql) => void shared.db.exec(sql);

async function startWith(t, source, options) {
  const replica = await startReplica(t, { capturesErrors: true });
  await replica.read(open, source, options);
  return replica;
}

for (const [library, source, skip] of [
  ['better-sqlite3', `require(${JSON.stringify(BETTER_SQLITE)})`, false],
  ['node:sqlite', 'require("node:sqlite").DatabaseSync', noBuiltin],
]) {
  describe(library, { skip }, () => {
    test("'now' is the log time", async (t) => {
      const replica = await startWith(t, source);
      for (const [expression, expected] of [
        ['CURRENT_TIMESTAMP', TIMESTAMP],
        ['CURRENT_DATE', '2023-11-14'],
        ['CURRENT_TIME', '22:13:20'],
        ['datetime()', TIMESTAMP],
        ["date('NOW', '+1 day')", '2023-11-15'],
        ["strftime('%s %f', 'now')", '1700000000 20.123'],
        ["strftime('%Y')", '2023'],
        ["time('subsec')", '22:13:20.123'],
        ["typeof(unixepoch()) || ' ' || unixepoch()", 'integer 1700000000'],
        ["unixepoch('now', 'subsec')", 1_700_000_000.123],
        ["julianday('now') = julianday('2023-11-14 22:13:20.123')", 1],
        ["timediff('now', '2023-11-13 22:13:20.123')", '+0000-00-01 00:00:00.000'],
        ["datetime(1700000000, 'unixepoch')", TIMESTAMP],
        ["typeof(julianday('2000-01-01 12:00'))", 'real'],
        ['date(NULL)', null],
      ]) {
        assert.equal(await replica.run(command(), value, expression), expected, expression);
      }
      assert.equal(await replica.stopAndReadErrors(), '');
    });

    test('a statement from before the first command has the log time in commands, and the real time in reads', async (t) => {
      const replica = await startWith(t, source);
      const now = ({ shared }) => (shared.statement ??= shared.db.prepare('SELECT CURRENT_TIMESTAMP AS now')).get().now;
      assert.ok(await replica.read(now) > '2024');
      assert.equal(await replica.run(command(), now), TIMESTAMP);
      assert.ok(await replica.read(now) > '2024');
      assert.equal(await replica.run(command({ time: LOG_TIME + 1000 }), now), '2023-11-14 22:13:21');
    });

    test('defaults, triggers, indexes and generated columns work', async (t) => {
      const replica = await startWith(t, source);
      await replica.read(exec, `
        CREATE TABLE events (id DEFAULT (hex(randomblob(8))), at DEFAULT CURRENT_TIMESTAMP, day AS (date(at)) STORED, seen);
        CREATE INDEX by_year ON events (strftime('%Y', at));
        CREATE TRIGGER see AFTER INSERT ON events BEGIN UPDATE events SET seen = unixepoch(); END;
      `);
      await replica.run(command(), exec, 'INSERT INTO events DEFAULT VALUES');
      await replica.run(command(), exec, 'INSERT INTO events DEFAULT VALUES');
      const [first, second] = await replica.read(({ shared }) => {
        return shared.db.prepare("SELECT * FROM events INDEXED BY by_year WHERE strftime('%Y', at) = '2023'").all();
      });
      assert.deepEqual(first, second);
      assert.deepEqual([first.at, first.day, first.seen], [TIMESTAMP, '2023-11-14', 1_700_000_000]);
      assert.equal(await replica.read(value, '(SELECT * FROM pragma_integrity_check)'), 'ok');
    });

    test('random values match the vectors, and differ between rows and between reads', async (t) => {
      const replica = await startWith(t, source);
      const draws = "random() || ' ' || hex(randomblob(4))";
      assert.equal(await replica.run(command(), value, draws), '-80445295326706822 AAF495E9');
      assert.equal(await replica.run(command(), value, '(SELECT count(DISTINCT random()) FROM (VALUES (1), (2), (3)))'), 3);
      assert.notEqual(await replica.read(value, draws), await replica.read(value, draws));
      for (const [size, length] of [['0', 1], ['-1', 1], ['NULL', 1], ["'3'", 3], ['2.9', 2], ["'text'", 1]]) {
        assert.equal(await replica.run(command(), value, `length(randomblob(${size}))`), length, size);
      }
    });

    test('an earlier generator keeps the built-in functions, and warns once', async (t) => {
      const replica = await startWith(t, source);
      assert.ok(await replica.run(command({ version: 4 }), value, 'CURRENT_TIMESTAMP') > '2024');
      for (const version of [1, 2, 3, 4]) {
        const replaced = "(SELECT count(*) FROM pragma_function_list WHERE name = 'random' AND NOT builtin)";
        assert.equal(await replica.run(command({ version }), value, replaced), 0);
      }
      assert.match(await replica.stopAndReadErrors(), RegExp(`^decree: warning: .* in ${library} below generator 5\\..*\n$`));
    });

    test('a command of an earlier generator keeps its values after one of generator 5', async (t) => {
      const replica = await startWith(t, source);
      const draw = ({ shared }) => [shared.value('hex(randomblob(8)) || random()'), shared.value('date()'), crypto.randomUUID()];
      const before = await replica.run(command({ version: 4 }), draw);
      await replica.run(command(), draw);
      const first = await replica.run(command({ version: 4 }), draw);
      const second = await replica.run(command({ version: 4 }), draw);
      assert.notEqual(first[0], second[0]);
      assert.ok(first[1] > '2024');
      assert.equal(first[2], before[2]);
    });

    test("the application's own functions have priority", async (t) => {
      const replica = await startWith(t, source);
      await replica.read(({ shared }) => {
        shared.db.function('random', () => 4);
        shared.db.function('date', { varargs: true }, () => 'mine');
        shared.value('1');
      });
      assert.equal(await replica.run(command(), value, "CAST(random() AS INT) || date() || time()"), '4mine22:13:20');
    });

    test('a connection that a command opens is covered, and a closed one is ignored', async (t) => {
      const replica = await startWith(t, source);
      await replica.read(({ shared }) => shared.value('1') && void shared.db.close());
      assert.equal(await replica.run(command(), ({ shared }) => shared.value('datetime()', shared.open())), TIMESTAMP);
      assert.equal(await replica.stopAndReadErrors(), '');
    });

    test('a connection that is busy at the first command is reported, and covered at the next', async (t) => {
      const replica = await startWith(t, source);
      await replica.read(({ shared }) => {
        shared.statement = shared.db.prepare('VALUES (1), (2)');
        shared.rows = shared.statement.iterate();
        shared.rows.next();
      });
      await replica.run(command(), ({ shared }) => void shared.rows.return());
      assert.equal(await replica.run(command(), value, 'datetime()'), TIMESTAMP);
      assert.match(await replica.stopAndReadErrors(), /^decree: warning: the hook could not replace SQL's .*\n$/);
    });

    test('a connection with an untrusted schema is reported, and keeps working', async (t) => {
      const replica = await startWith(t, source);
      await replica.read(exec, 'PRAGMA trusted_schema = OFF; CREATE TABLE events (at DEFAULT CURRENT_TIMESTAMP)');
      await replica.run(command(), exec, 'INSERT INTO events DEFAULT VALUES');
      await replica.run(command(), exec, 'INSERT INTO events DEFAULT VALUES');
      assert.match(await replica.stopAndReadErrors(), /^decree: warning: .*trusted_schema is off.*\n$/);
    });
  });
}

test('better-sqlite3 is covered in a minified bundle that names its addon', async (t) => {
  const outfile = path.join(createHookDirectory(), 'bundle.cjs');
  esbuild.buildSync({ entryPoints: [require.resolve(BETTER_SQLITE)], bundle: true, minify: true, platform: 'node', outfile });
  const nativeBinding = path.join(BETTER_SQLITE, 'build/Release/better_sqlite3.node');
  const replica = await startWith(t, `require(${JSON.stringify(outfile)})`, { nativeBinding });
  assert.equal(await replica.run(command(), value, 'datetime()'), TIMESTAMP);
});

test('node:sqlite is covered however it is loaded', { skip: noBuiltin }, async (t) => {
  const file = path.join(createHookDirectory(), 'database.mjs');
  fs.writeFileSync(file, 'export { DatabaseSync } from "node:sqlite";');
  for (const load of [`import(${JSON.stringify(file)})`, 'Promise.resolve(process.getBuiltinModule("node:sqlite"))']) {
    const replica = await startWith(t, `${load}.then((exports) => exports.DatabaseSync)`);
    assert.equal(await replica.run(command(), value, 'datetime()'), TIMESTAMP, load);
  }
});

test('a connection of node:sqlite is covered after it is opened again', { skip: noBuiltin }, async (t) => {
  const replica = await startWith(t, 'require("node:sqlite").DatabaseSync');
  await replica.run(command(), value, '1');
  await replica.read(({ shared }) => shared.db.close() ?? shared.db.open());
  assert.equal(await replica.run(command(), value, 'datetime()'), TIMESTAMP);
});
