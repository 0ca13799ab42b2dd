// The monotonic clock of generator 5. The durations are a stored format.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const esbuild = require('esbuild');
const { CACHE_RULES } = require('../src/caches.cjs');
const { Polling } = require('../src/polling.cjs');
const { rewrite } = require('../src/rewrite.cjs');
const { LOG_TIME, commandHeader, createHookDirectory, startReplica } = require('./support/replica.cjs');

const HOUR = 3_600_000;

const at = (time, version = 5) => ({ 'decree-hook': commandHeader({ version, time }) });

/** A handler that tells whether the clock counts from the start of the process, as a mark's time always does. */
function isRealClock() {
  const before = performance.mark('before').startTime;
  const now = performance.now();
  return before <= now && now <= performance.mark('after').startTime;
}

test('every monotonic clock shows the log time', async (t) => {
  const times = await (await startReplica(t)).run(at(LOG_TIME + 123), () => [
    performance.now(),
    performance.timeOrigin + require('node:perf_hooks').performance.now(),
    process.hrtime(),
    process.hrtime([1_699_999_998, 900_000_000]),
    String(process.hrtime.bigint()),
  ]);
  assert.deepEqual(times, [LOG_TIME + 123, LOG_TIME + 123, [1_700_000_000, 123e6], [1, 223e6], '1700000000123000000']);
});

test('earlier generators keep the real clock', async (t) => {
  const replica = await startReplica(t);
  for (const version of [1, 2, 3, 4]) assert.equal(await replica.run(at(LOG_TIME, version), isRealClock), true);
  assert.equal(await replica.read(isRealClock), true);
});

test('the clock does not go back with the generator, or in a read after a command', async (t) => {
  const replica = await startReplica(t);
  const stored = await replica.run(at(Date.now() + HOUR), () => performance.now());
  assert.ok(await replica.read(() => performance.now()) >= stored);
  assert.ok(await replica.run(at(LOG_TIME, 4), () => performance.now()) >= stored);
});

test('infrastructure keeps the real clock', async (t) => {
  const replica = await startReplica(t);
  const runAs = (_, source, filename) => require('node:vm').runInThisContext(`(${source})`, { filename })();
  for (const headers of [at(LOG_TIME), {}]) {
    for (const [name, isReal] of [['undici', true], ['@opentelemetry/core', true], ['lru-cache', false]]) {
      assert.equal(await replica.run(headers, runAs, String(isRealClock), `/app/node_modules/${name}/index.js`), isReal, name);
    }
  }
});

test('a duration is the sum of the long waits', async (t) => {
  const durations = await (await startReplica(t)).run(at(LOG_TIME), async () => {
    const { setTimeout: sleep } = require('node:timers/promises');
    const start = performance.now();
    await sleep(10);
    const short = performance.now() - start;
    await sleep(260);
    return [short, performance.now() - start];
  });
  assert.deepEqual(durations, [0, 260]);
});

test('a real timer waits for a deadline of the command, and a real timeout expires', async (t) => {
  const left = await (await startReplica(t)).run(at(LOG_TIME), async () => {
    const deadline = performance.now() + 300;
    await require('node:events').once(AbortSignal.timeout(5), 'abort');
    await new Promise((resolve) => setTimeout(resolve, deadline - performance.now()));
    return deadline - performance.now();
  });
  assert.equal(left, 0);
});

test('a read waits for a deadline of a command', async (t) => {
  const replica = await startReplica(t);
  await replica.run(at(Date.now()), ({ shared }) => (shared.deadline = performance.now() + 20));
  const isReached = await replica.read(async ({ shared }) => {
    while (performance.now() < shared.deadline) await require('node:timers/promises').setTimeout(5);
    return true;
  });
  assert.equal(isReached, true);
});

test('a busy loop ends after a fixed number of reads, and leaves the wall clock', async (t) => {
  const result = await (await startReplica(t)).run(at(LOG_TIME), (_, deadline) => {
    let reads = 1;
    while (performance.now() < deadline) reads += 1;
    return [reads, Date.now()];
  }, LOG_TIME + 50);
  assert.deepEqual(result, [15_000, LOG_TIME]);
});

test('a loop with short sleeps ends', async (t) => {
  const sleeps = await (await startReplica(t)).run(at(LOG_TIME), async () => {
    const deadline = performance.now() + 200;
    let sleeps = 0;
    for (; performance.now() < deadline; sleeps += 1) await require('node:timers/promises').setTimeout(100);
    return sleeps;
  });
  assert.equal(sleeps, 21);
});

test('a loop that waits for I/O gets the real time that it missed, but a few slow calls do not', () => {
  const loop = new Polling(false);
  const times = Array.from({ length: 63 }, (_, round) => loop.read(0, round * 500));
  assert.deepEqual(times.slice(59), [0, 0, 30_500, 31_000]);
  const calls = new Polling(false);
  for (let round = 0; round <= 30; round += 1) assert.equal(calls.read(0, round * 120_000), 0);
});

function minifiedBundle() {
  const outfile = path.join(createHookDirectory(), 'bundle.cjs');
  const stdin = { contents: "export * from 'lru-cache/raw';", resolveDir: __dirname };
  esbuild.buildSync({ stdin, bundle: true, minify: true, platform: 'node', target: 'es2019', outfile });
  return outfile;
}

/** A handler. The long resolution stands for a replay that runs many commands within the usual millisecond. */
async function createCache({ shared }, specifier, ttl) {
  const { LRUCache } = specifier === 'import' ? await import('lru-cache') : require(specifier);
  shared.cache = new LRUCache({ max: 10, ttl, ttlResolution: 600_000 });
  shared.cache.set('start-up', 1).has('start-up');
}

const set = ({ shared }, key) => void shared.cache.set(key, 1);
const has = ({ shared }, key) => shared.cache.has(key);

for (const [name, specifier] of [
  ['require', () => 'lru-cache'],
  ['import', () => 'import'],
  ['its readable build', () => 'lru-cache/raw'],
  ['a minified bundle for older runtimes', minifiedBundle],
]) {
  test(`lru-cache expires by log time, with ${name}`, async (t) => {
    const replica = await startReplica(t);
    await replica.read(createCache, specifier(), HOUR);
    assert.equal(await replica.run(at(LOG_TIME), has, 'start-up'), false);
    await replica.run(at(LOG_TIME), set, 'code');
    // The clock of this read is years later, and must not reach the next command.
    assert.equal(await replica.read(has, 'code'), false);
    assert.equal(await replica.run(at(LOG_TIME + HOUR), has, 'code'), true);
    assert.equal(await replica.run(at(LOG_TIME + HOUR + 1), has, 'code'), false);
  });
}

test('a read sees an entry of lru-cache until it expires in real time', async (t) => {
  const replica = await startReplica(t);
  await replica.read(createCache, 'lru-cache', HOUR);
  await replica.run(at(Date.now() - HOUR + 50), set, 'old');
  await replica.run(at(Date.now()), set, 'new');
  const keys = await replica.read(async ({ shared }) => {
    while (shared.cache.has('old')) await require('node:timers/promises').setTimeout(5);
    return [...shared.cache.keys()];
  });
  assert.deepEqual(keys, ['new']);
});

test('lru-cache keeps reusing its reading with an earlier generator', async (t) => {
  const replica = await startReplica(t);
  await replica.read(createCache, 'lru-cache', HOUR);
  const left = () => replica.run(at(LOG_TIME, 4), ({ shared }) => shared.cache.getRemainingTTL('start-up'));
  assert.equal(await left(), await left());
});

test('the rewrite of lru-cache keeps line numbers and is applied once', () => {
  const source = fs.readFileSync(require.resolve('lru-cache/raw'), 'utf8');
  const rewritten = rewrite(source, CACHE_RULES);
  assert.notEqual(rewritten, source);
  assert.equal(rewritten.split('\n').length, source.split('\n').length);
  assert.equal(rewrite(rewritten, CACHE_RULES), rewritten);
});
