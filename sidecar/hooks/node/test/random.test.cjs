'use strict';

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const { after, before, test } = require('node:test');
const { LOG_TIME, Replica, UUIDS, createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');

const BYTES = '261bf75fa83d4e805bf6a9afc59585d3';
const STARTUP_FLOATS = [0.7001983491967027, 0.02912322437983572];

let replica;
before(async () => (replica = await Replica.start()));
after(() => replica.stop());

test("every way to get bytes gives the command's first draw", async () => {
  for (const draw of [
    (crypto) => crypto.randomBytes(16),
    (crypto) => crypto.pseudoRandomBytes(16),
    (crypto, promisify) => promisify(crypto.randomBytes)(16),
    (crypto) => crypto.randomFillSync(new ArrayBuffer(16)),
    (crypto) => crypto.randomFillSync(new Uint32Array(8).subarray(1), 1, 4).buffer.slice(8, 24),
    (crypto, promisify) => promisify(crypto.randomFill)(Buffer.alloc(16)),
    async (crypto, promisify) => (await promisify(crypto.randomFill)(Buffer.alloc(20), 4)).subarray(4),
    (crypto) => crypto.getRandomValues(new BigUint64Array(2)).buffer,
    () => globalThis.crypto.getRandomValues(new Uint8Array(16)),
    async () => (await import('node:crypto')).randomBytes(16),
  ]) {
    const hex = await replica.command(async (_, source) => {
      return Buffer.from(await eval(source)(require('node:crypto'), require('node:util').promisify)).toString('hex');
    }, String(draw));
    assert.equal(hex, BYTES, String(draw));
  }
});

test('a partial fill leaves the other bytes alone', async () => {
  const hex = await replica.command(() => require('node:crypto').randomFillSync(Buffer.alloc(4), 1, 2).toString('hex'));
  assert.equal(hex, `00${BYTES.slice(0, 4)}00`);
});

test('UUIDs, integers and floats come from the command', async () => {
  const values = await replica.command(async () => {
    const { randomInt, randomUUID } = require('node:crypto');
    const integers = [randomInt(1000), randomInt(-1000, 0), await require('node:util').promisify(randomInt)(1000)];
    return [[randomUUID(), crypto.randomUUID()], integers, Math.random()];
  });
  assert.deepEqual(values, [UUIDS, [443, -222, 817], 0.031105834096780027]);
});

test('invalid arguments fail as they do outside a command', async () => {
  const handler = () => {
    const { randomBytes, randomFill, randomFillSync, randomInt, randomUUID } = require('node:crypto');
    return [
      () => randomBytes(-1), () => randomBytes(1, 'callback'), () => randomFill(Buffer.alloc(1)),
      () => randomFill(Buffer.alloc(1), 2, () => {}), () => randomFillSync('text'), () => randomInt(5, 5),
      () => randomInt(1, 2, 3), () => randomUUID(1), () => crypto.getRandomValues(new Float32Array(1)),
      () => crypto.getRandomValues(new Uint8Array(65_537)),
    ].map((call) => {
      try {
        return call();
      } catch (error) {
        return { code: error.code };
      }
    });
  };
  const errors = await replica.command(handler);
  assert.ok(errors.every((error) => error.code));
  assert.deepEqual(errors, await replica.read(handler));
});

test('a vm context shares the clock and Math.random, but no object, with the command', async () => {
  const values = await replica.command(() => {
    const vm = require('node:vm');
    const sandbox = Object.create(null);
    const source = '[Date.now(), +new Date(), Math.random(), [Date, Date.now, Math.random].every((f) => f instanceof Function)]';
    return [vm.runInNewContext(source, sandbox), Object.keys(sandbox), vm.runInNewContext('Math.random()', { Date, Math })];
  });
  assert.deepEqual(values, [[LOG_TIME, LOG_TIME, 0.031105834096780027, true], [], 0.9691820526823695]);
});

test('key generation stays real', async () => {
  const handler = () => require('node:crypto').generateKeySync('aes', { length: 128 }).export().toString('hex');
  assert.notEqual(await replica.command(handler), await replica.command(handler));
});

test('only Math.random is fixed during start-up, and only until the first request', async (t) => {
  const handler = ({ shared }) => ({ ...shared, readFloat: Math.random() });
  const [a, b] = [await (await startReplica(t)).read(handler), await (await startReplica(t)).read(handler)];
  assert.deepEqual([a.startupFloats, b.startupFloats], [STARTUP_FLOATS, STARTUP_FLOATS]);
  assert.notEqual(a.startupUuid, b.startupUuid);
  assert.notEqual(a.readFloat, b.readFloat);
  assert.ok(a.startupTime > LOG_TIME);
});

test("start-up's first draw waits for the log's seed", async () => {
  const directory = createHookDirectory();
  const draw = async (seed) => {
    fs.writeFileSync(`${directory}/seed`, '?');
    const program = 'require("node:fs").writeSync(1, "started"); require("node:fs").writeSync(2, String(Math.random()))';
    const child = spawn(process.execPath, ['-e', program], { env: { ...process.env, ...hookEnvironment(directory) } });
    await once(child.stdout, 'data');
    fs.writeFileSync(`${directory}/new`, seed);
    fs.renameSync(`${directory}/new`, `${directory}/seed`);
    return Number(await once(child.stderr, 'data'));
  };
  assert.equal(await draw(''), STARTUP_FLOATS[0]);
  const seeded = await draw('01'.repeat(32));
  assert.equal(await draw('01'.repeat(32)), seeded);
  assert.equal(new Set([STARTUP_FLOATS[0], seeded, await draw('02'.repeat(32))]).size, 3);
});

test('later child processes and worker threads do not repeat the start-up sequence', async () => {
  const floats = await replica.read(async () => {
    const { Worker } = require('node:worker_threads');
    const worker = new Worker('require("node:worker_threads").parentPort.postMessage(Math.random())', { eval: true });
    const [float] = await require('node:events').once(worker, 'message');
    return [float, Number(require('node:child_process').execFileSync(process.execPath, ['-p', 'String(Math.random())']))];
  });
  assert.ok(floats.every((float) => float > 0 && float !== STARTUP_FLOATS[0]));
});

test('what a module draws while it loads does not belong to the command', async () => {
  for (const load of [
    () => require('./draws-on-load.cjs').draw(),
    async () => (await import('./draws-on-load.mjs')).draw(),
  ]) {
    assert.equal(await replica.command(load), UUIDS[0]);
  }
});
