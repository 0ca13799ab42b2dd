'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { commandHeader, createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');

async function start(t, program = undefined) {
  const directory = createHookDirectory();
  const file = path.join(directory, 'handlers');
  fs.writeFileSync(file, '....');
  const replica = await startReplica(t, { program, env: hookEnvironment(directory), capturesErrors: true });
  return { replica, file };
}

const labelled = (label) => ({ 'decree-hook': `${commandHeader({ version: 6 })} - ${label} k 30000` });
const readTable = (_, file) => require('node:fs').readFileSync(file, 'latin1');

test('a handler is recorded before it runs, and its end before the next command', async (t) => {
  const { replica, file } = await start(t);
  const running = await replica.run(labelled('4.7'), readTable, file);
  assert.match(running, new RegExp(`^\\.{4}R ${replica.child.pid}-\\d+-[0-9a-f]{16} k 4\\.7\n$`));
  assert.equal(await replica.run(labelled('load'), readTable, file), running.replace('R', 'E'));
});

test('a missing table is reported once, and not created', async (t) => {
  const { replica, file } = await start(t);
  fs.rmSync(file);
  for (const label of ['4.7', '4.8']) await replica.run(labelled(label), () => {});
  assert.match(await replica.stopAndReadErrors(), /^decree: warning: the hook cannot record its handlers .*\n$/);
  assert.equal(fs.existsSync(file), false);
});

const ENDINGS = [
  ['returns', 'E ', ({ respond }) => respond()],
  ['catches its own error', 'E ', async ({ respond }) => {
    respond();
    await Promise.reject(new Error('late')).catch(() => {});
  }],
  ['throws at once', 'E!', ({ respond }) => {
    respond();
    throw new Error('late');
  }],
  ['is rejected', 'E!', async ({ respond }) => {
    respond();
    await new Promise((resolve) => setTimeout(resolve, 20));
    throw new Error('late');
  }],
  ['throws in a timer', 'E!', ({ respond }) => {
    respond();
    setTimeout(() => JSON.parse(''), 20);
  }],
  ['leaves a promise that is rejected', 'E!', ({ respond }) => {
    respond();
    new Promise((resolve) => setTimeout(resolve, 20)).then(() => JSON.parse(''));
  }],
];

for (const framework of ['http', 'express4', 'express5', 'fastify']) {
  test(`${framework}: a record shows whether its handler has failed after its response`, async (t) => {
    const { replica, file } = await start(t, path.join(__dirname, 'support/frameworks.cjs'));
    const send = (label, route) => replica.send({
      method: 'POST',
      headers: { ...labelled(label), framework, route: encodeURIComponent(JSON.stringify([String(route), []])) },
    });
    for (const [name, state, route] of ENDINGS) {
      assert.equal((await send('4.7', route)).status, 200, name);
      await send('-', ({ respond }) => respond());
      assert.equal(readTable(undefined, file).slice(4, 6), state, name);
    }
  });
}

const EXITS = [
  ['just after the response', 'E', ({ response }) => void response.on('finish', () => process.exit())],
  ['in the last timer', 'E', () => void setTimeout(() => process.exit(), 1)],
  ['before the response', 'R', () => process.exit()],
  ['with a pending timer', 'R', ({ response }) => {
    setTimeout(() => {}, 900);
    response.end();
    process.exit();
  }],
  ['by an exception in a timer', 'R', () => void setTimeout(() => JSON.parse(''), 1)],
];

for (const [name, state, handler] of EXITS) {
  test(`an exit ${name} leaves the state ${state}`, async (t) => {
    const { replica, file } = await start(t);
    await Promise.allSettled([once(replica.child, 'exit'), replica.run(labelled('4.7'), handler)]);
    assert.equal(readTable(undefined, file)[4], state);
  });
}
