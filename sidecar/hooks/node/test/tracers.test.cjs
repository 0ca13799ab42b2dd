'use strict';

const assert = require('node:assert/strict');
const path = require('node:path');
const { test } = require('node:test');
const { buildSync } = require('esbuild');
const { LOG_TIME, commandHeader, createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');

const TRACER = require.resolve('./support/tracer.cjs');

function observe() {
  const span = globalThis.tracer?.startSpan('work');
  span?.end();
  return { values: [Math.random(), crypto.randomUUID(), Date.now()], id: span?.spanContext().spanId, start: span?.startTime[0] };
}

for (const order of ['before', 'after']) {
  test(`a tracer that loads ${order} the hook traces commands and leaves their values`, async (t) => {
    const env = hookEnvironment(createHookDirectory());
    const options = [`--require "${TRACER}"`, env.NODE_OPTIONS];
    env.NODE_OPTIONS = (order === 'before' ? options : options.reverse()).join(' ');
    const [plain, traced] = [await startReplica(t), await startReplica(t, { env })];
    const [one, other] = [await traced.command(observe), await traced.command(observe)];
    assert.deepEqual(one.values, (await plain.command(observe)).values);
    assert.notEqual(one.id, other.id);
    assert.ok(one.start * 1000 > LOG_TIME);
    assert.ok(await traced.read(() => globalThis.exporter.getFinishedSpans().some((span) => span.name === 'POST')));

    const old = () => traced.run({ 'decree-hook': commandHeader({ version: 1 }) }, observe);
    assert.deepEqual(await old(), await old(), 'a tracer still draws from generator 1');
    assert.notEqual((await old()).values[0], one.values[0]);
  });
}

test('a bundled tracer leaves the values', async (t) => {
  const outfile = path.join(createHookDirectory(), 'bundle.cjs');
  buildSync({ entryPoints: [TRACER], bundle: true, minify: true, platform: 'node', outfile });
  const [plain, traced] = [await startReplica(t), await startReplica(t, { flags: ['--require', outfile] })];
  assert.deepEqual((await traced.command(observe)).values, (await plain.command(observe)).values);
});

test('an ID library that was loaded before the hook is still adapted', async (t) => {
  const env = hookEnvironment(createHookDirectory());
  env.NODE_OPTIONS = `--require "${require.resolve('nanoid3')}" ${env.NODE_OPTIONS}`;
  const replica = await startReplica(t, { env });
  const draw = () => replica.command(() => require('nanoid3').nanoid());
  assert.equal(await draw(), await draw());
});
