// A client's read has a wall clock that lags, but is never before its floor.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { LOG_TIME, TOKEN, createHookDirectory, startReplica } = require('./support/replica.cjs');

const FUTURE = 4e12;
const clock = (floor, lag, ...process) => ({ 'decree-hook': [TOKEN, 'clock', floor, lag, ...process].join(' ') });

test('every wall clock stays at the floor, also after a timer', async (t) => {
  const replica = await startReplica(t);
  const times = await replica.run(clock(FUTURE, 50), async () => {
    await new Promise((resolve) => setTimeout(resolve, 5));
    return [Date.now(), new Date().getTime(), new Intl.DateTimeFormat('en', { year: 'numeric' }).format()];
  });
  assert.deepEqual(times, [FUTURE, FUTURE, '2096']);
});

test('the clock lags above the floor', async (t) => {
  const replica = await startReplica(t);
  const before = Date.now();
  const shown = await replica.run(clock(0, 1000), () => Date.now());
  assert.ok(before <= shown + 1000 && shown + 1000 <= Date.now());
});

test('later requests on the connection, and work that outlasts the read, have their own clocks', async (t) => {
  const replica = await startReplica(t);
  await replica.run(clock(FUTURE, 50), () => {
    globalThis.late = new Promise((resolve) => { globalThis.release = resolve; }).then(() => Date.now());
    return 0;
  });
  assert.equal(await replica.command(() => Date.now()), LOG_TIME);
  const times = await replica.read(async () => [Date.now(), globalThis.release(), await globalThis.late]);
  assert.ok(times[0] < FUTURE && times[2] < FUTURE, String(times));
});

test('the clock needs the token, and can name the process', async (t) => {
  const replica = await startReplica(t);
  assert.ok(await replica.run({ 'decree-hook': `${'f'.repeat(63)}e clock ${FUTURE} 50` }, () => Date.now()) < FUTURE);
  const refused = await replica.send({ headers: clock(0, 50, '1-1-other') });
  assert.equal(refused.headers['decree-hook-refused'], 'process');
  assert.equal(await replica.run(clock(FUTURE, 50, refused.headers['decree-hook-process']), () => Date.now()), FUTURE);
});

test("a read sees a command's invalidation of Next.js's cache at the real time", async (t) => {
  const replica = await startReplica(t);
  const file = path.join(createHookDirectory(), 'node_modules/next/dist/server/lib/incremental-cache/tags-manifest.external.js');
  fs.mkdirSync(path.dirname(file), { recursive: true });
  fs.writeFileSync(file, 'exports.tagsManifest = new Map();');
  const lookUp = (_, file) => ['old', 'new'].map((tag) => require(file).tagsManifest.get(tag));
  const before = Date.now();
  await replica.command((_, file) => {
    require(file).tagsManifest.set('old', Date.now()).set('new', { stale: Date.now(), expired: Date.now() + 5000 });
    return 0;
  }, file);
  const [old, { stale, expired }] = await replica.read(lookUp, file);
  assert.ok(before <= old && old <= stale && stale <= Date.now() && expired === stale + 5000);
  assert.deepEqual(await replica.command(lookUp, file), [LOG_TIME, { stale: LOG_TIME, expired: LOG_TIME + 5000 }]);

  await new Promise((resolve) => setTimeout(resolve, 5));
  await replica.command((_, file) => require(file).tagsManifest.set('new', { stale: Date.now() }).size, file);
  const [, again] = await replica.read(lookUp, file);
  assert.ok(again.stale > stale, 'a second command with the same log time invalidates again');
});
