// A change that fails a vector here breaks the replay of existing logs.
'use strict';

const assert = require('node:assert/strict');
const path = require('node:path');
const { describe, test } = require('node:test');
const { LOG_TIME, commandHeader, startReplica } = require('./support/replica.cjs');
const { startSidecar } = require('./support/sidecar.cjs');

/** Longer than the grace period, and than the time for which operations count. */
const LONG_MS = 11_000;

const header = (options) => ({ 'decree-hook': commandHeader(options) });

function wrapLikeNext() {
  const file = '/app/node_modules/next/dist/server/node-environment-extensions/random.js';
  const wrap = require('node:vm').runInThisContext('(real) => function random() { return real.call(this); }', file);
  Math.random = wrap(Math.random);
  crypto.randomUUID = wrap(crypto.randomUUID);
}

/** Draws in one function of each name, and returns the values of the last. */
function drawIn(_, ...names) {
  const source = (name) => `(function ${name}() { return [Math.random(), crypto.randomUUID()]; })()`;
  return names.map((name) => require('node:vm').runInThisContext(source(name), '/app/orders.js')).at(-1);
}

test("Next.js's wrappers draw for their caller, and keep their one stream in earlier generators", async (t) => {
  const replica = await startReplica(t);
  const vector = [0.904471513731726, '4782fd3d-9946-4b3f-ba00-24b6254527a7'];
  for (const version of [4, 5, 6, 7]) assert.deepEqual(await replica.run(header({ version }), drawIn, 'create'), vector);
  await replica.read(wrapLikeNext);
  assert.deepEqual(await replica.run(header({ version: 6 }), drawIn, 'fillCache', 'create'), vector);
  for (const version of [4, 5]) {
    const values = await replica.run(header({ version }), drawIn, 'fillCache', 'create');
    assert.deepEqual(values, [0.2825223485106637, 'bafc5f0a-f8a5-4383-b727-05c268cc576e']);
  }
});

test("the sidecar's read has the replay's time, but its calls and its remaining work belong to no command", async (t) => {
  const replica = await startReplica(t);
  const { origin, marks } = await startSidecar(t);
  const times = await replica.run(header({ version: 5, position: 'read' }), async ({ shared }, url) => {
    await fetch(url);
    shared.later = new Promise((resolve) => (shared.resume = resolve)).then(() => Date.now());
    return [Date.now(), performance.now()];
  }, `${origin}/v1/upstreams/llm`);
  assert.deepEqual([times, marks()], [[LOG_TIME, LOG_TIME], ['none']]);
  const start = Date.now();
  assert.ok(await replica.read(({ shared }) => shared.resume() ?? shared.later) >= start);
});

describe('long after the response', { concurrency: true }, () => {
  /** Returns what a route has logged when the next command starts, and the marks of its calls. */
  async function observe(t, version, route) {
    const replica = await startReplica(t, { program: path.join(__dirname, 'support/frameworks.cjs') });
    const { origin, marks } = await startSidecar(t);
    const send = (source) => replica.send({
      headers: {
        'decree-hook': `${commandHeader({ version })} - a k 50000`,
        framework: 'http',
        route: encodeURIComponent(JSON.stringify([String(source), [`${origin}/v1/upstreams/llm`, LONG_MS]])),
      },
    });
    await send(route);
    const { body } = await send(({ respond, shared }) => respond(shared.log));
    return { log: JSON.parse(body), marks: marks() };
  }

  async function sleepAndCall({ respond, shared }, url, delay) {
    respond();
    await new Promise((resolve) => setTimeout(resolve, delay));
    await fetch(url);
    setTimeout(() => shared.log.push(Date.now()), 300);
  }

  test('a running handler keeps its clock and its mark, and its operations count', async (t) => {
    assert.deepEqual(await observe(t, 6, sleepAndCall), { log: [LOG_TIME + LONG_MS + 300], marks: ['7'] });
  });

  test('a handler has left a command of generator 5', async (t) => {
    const { marks } = await observe(t, 5, async ({ respond }, url) => {
      const start = Date.now();
      respond();
      while (Date.now() < start + 3_600_000) await new Promise((resolve) => setTimeout(resolve, 300));
      await fetch(url);
    });
    assert.deepEqual(marks, ['none']);
  });

  test('a call to an upstream still counts, although nothing awaits it', async (t) => {
    const result = await observe(t, 6, ({ respond, shared }, url, delay) => {
      respond();
      fetch(url, { headers: { delay } }).then(() => fetch(url)).then(() => shared.log.push(Date.now()));
    });
    assert.deepEqual(result, { log: [LOG_TIME], marks: ['7', '7'] });
  });
});
