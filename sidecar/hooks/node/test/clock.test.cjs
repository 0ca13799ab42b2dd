'use strict';

const assert = require('node:assert/strict');
const { after, before, test } = require('node:test');
const { LOG_TIME, Replica, UUIDS, startReplica } = require('./support/replica.cjs');

let replica;
before(async () => (replica = await Replica.start()));
after(() => replica.stop());

test('every way to read the wall clock gives the log time', async () => {
  const times = await replica.command(() => {
    const format = new Intl.DateTimeFormat('en-US', { dateStyle: 'medium', timeStyle: 'long', timeZone: 'UTC' });
    const parse = (text) => Date.parse(text.replace(/\s/g, ' '));
    return [
      Date.now(), +new Date(), parse(Date(0)), +new (class extends Date {})(), +new (new Date(0).constructor)(),
      parse(format.format()), parse(format.formatToParts().map((part) => part.value).join('')),
    ];
  });
  assert.deepEqual(times, Array(7).fill(LOG_TIME));
});

test('Temporal gives the log time', async (t) => {
  const hasTemporal = () => 'Temporal' in globalThis;
  const server = await replica.read(hasTemporal) ? replica : await startReplica(t, { flags: ['--harmony-temporal'] });
  if (!await server.read(hasTemporal)) return t.skip('this runtime was built without Temporal');
  const values = await server.command(() => {
    const { Now } = globalThis.Temporal;
    return [Now.instant(), Now.plainDateTimeISO('UTC'), Now.plainDateISO('UTC'), Now.plainTimeISO('UTC')];
  });
  assert.deepEqual(values, ['2023-11-14T22:13:20Z', '2023-11-14T22:13:20', '2023-11-14', '22:13:20']);
});

test('Date behaves as usual in commands and reads', async () => {
  const handler = () => {
    const assert = require('node:assert/strict');
    const util = require('node:util');
    class Deadline extends Date {}
    for (const date of [new Date(), structuredClone(new Date()), require('node:fs').statSync('.').mtime]) {
      assert.ok(date instanceof Date && date.constructor === Date && util.types.isDate(date));
    }
    assert.ok(new Deadline(5) instanceof Deadline && +new Deadline(5) === 5 && Number.isNaN(+new Date(undefined)));
    const format = new Intl.DateTimeFormat('en-US', { timeZone: 'UTC' });
    assert.equal(format.format, format.format);
    return [Date.name, Date.length, Object.keys(Date), Date.UTC(1970, 0, 2), util.inspect(new Date(0)), format.format(0)];
  };
  const expected = ['Date', 7, [], 86_400_000, '1970-01-01T00:00:00.000Z', '1/1/1970'];
  assert.deepEqual([await replica.command(handler), await replica.read(handler)], [expected, expected]);
});

test('sleeps advance the clock by their nominal duration', async () => {
  const elapsed = await replica.command(async () => {
    const timers = require('node:timers/promises');
    const elapsed = [];
    for (const sleep of [
      () => new Promise((resolve) => setTimeout(resolve, 3)),
      () => new Promise((resolve) => setTimeout(resolve)),
      () => new Promise((resolve) => setTimeout(resolve, 3).unref()),
      () => new Promise((resolve) => clearTimeout(setTimeout(resolve, 1)) ?? setImmediate(resolve)),
      () => require('node:util').promisify(setTimeout)(4),
      () => Promise.all([timers.setTimeout(2), timers.scheduler.wait(5)]),
      () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 6),
      async () => {
        for await (const done of timers.setInterval(7, true)) if (done) break;
      },
    ]) {
      const start = Date.now();
      await sleep();
      elapsed.push(Date.now() - start);
    }
    return elapsed;
  });
  assert.deepEqual(elapsed, [3, 1, 3, 0, 4, 5, 6, 7]);
});

test('a busy loop advances the clock by 1 ms for every 10 reads after the first 10,000', async () => {
  const reads = await replica.command((_, deadline) => {
    let reads = 1;
    while (Date.now() < deadline) reads += 1;
    return reads;
  }, LOG_TIME + 1000);
  assert.equal(reads, 20_000);
});

test('an interval that polls the clock reaches its deadline', async () => {
  const time = await replica.command(async (_, deadline) => {
    await new Promise((resolve) => {
      const timer = setInterval(() => Date.now() >= deadline && resolve(clearInterval(timer)), 2);
    });
    return Date.now();
  }, LOG_TIME + 5);
  assert.equal(time, LOG_TIME + 6);
});

test('background timers do not shift a slow command', async () => {
  const result = await replica.command(async () => {
    const ticks = [];
    const interval = setInterval(() => ticks.push([Date.now(), crypto.randomUUID()]), 5);
    setTimeout(() => crypto.randomUUID(), 1).unref();
    while (ticks.length < 2) await new Promise(setImmediate);
    clearInterval(interval);
    return [ticks[0], [Date.now(), crypto.randomUUID()]];
  });
  assert.deepEqual(result, [[LOG_TIME + 5, '25af3402-800f-4ab2-8be5-472f9806d7ac'], [LOG_TIME, UUIDS[0]]]);
});

test('a watchdog or a lost race that expires does not advance the clock', async () => {
  const times = await replica.command(async () => {
    const times = [];
    await Promise.race([require('node:timers/promises').setTimeout(2), new Promise((_, reject) => setTimeout(reject, 2)), 1]);
    setTimeout(() => times.push(Date.now()), 20);
    while (times.length === 0) await new Promise(setImmediate);
    return [...times, Date.now()];
  });
  assert.deepEqual(times, [LOG_TIME + 20, LOG_TIME]);
});

test('a sleep counts when other work comes before the next clock read', async () => {
  const time = await replica.command(async () => {
    await new Promise((resolve) => setTimeout(() => setTimeout(resolve, 2), 3));
    await new Promise(setImmediate);
    await require('node:timers/promises').setTimeout(4);
    await new Promise(setImmediate);
    return Date.now();
  });
  assert.equal(time, LOG_TIME + 9);
});

test('a loop that waits for its timers indirectly ends after two extra rounds', async () => {
  const rounds = await replica.command(async (_, deadline) => {
    let rounds = 0;
    for (; Date.now() < deadline; rounds += 1) await new Promise((resolve) => setTimeout(setImmediate, 2, resolve));
    return rounds;
  }, LOG_TIME + 6);
  assert.equal(rounds, 5);
});

test('a connection calls back in the context of its latest writer', async () => {
  await replica.command(async ({ shared }) => {
    const net = require('node:net');
    const echo = net.createServer((socket) => socket.pipe(socket)).listen(0, '127.0.0.1');
    await require('node:events').once(echo, 'listening');
    shared.connection = net.connect(echo.address().port, '127.0.0.1');
  });
  const query = ({ shared }) => new Promise((resolve) => shared.connection.once('data', () => resolve(Date.now())).write('?'));
  assert.ok(await replica.read(query) > LOG_TIME);
  assert.equal(await replica.command(query), LOG_TIME);
});
