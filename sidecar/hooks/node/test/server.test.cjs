'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { after, before, test } = require('node:test');
const { ENTROPY, LOG_TIME, Replica, TOKEN, UUIDS, commandHeader, readResponse } = require('./support/replica.cjs');

let replica;
before(async () => (replica = await Replica.start()));
after(() => replica.stop());

test('the hook answers the probe itself', async () => {
  const { status, headers, body } = await replica.send({ path: '/.decree/hook', headers: { 'decree-hook': `${TOKEN} probe` } });
  assert.deepEqual([status, headers['decree-hook'], body], [204, '1,2,3,4,5,6,7,8', '']);
});

test('a probe with the wrong token or path reaches the application', async () => {
  for (const [path, token] of [['/.decree/hook', '0'.repeat(64)], ['/', TOKEN]]) {
    const { status, headers } = await replica.send({ path, headers: { 'decree-hook': `${token} probe` } });
    assert.deepEqual([status, headers['decree-hook']], [500, undefined]);
  }
});

test('the header is removed from every view, whether or not it is valid', async () => {
  for (const value of [commandHeader(), 'bogus']) {
    const views = await replica.run({ first: '1', 'Decree-Hook': value, last: '2' }, ({ request }) => [
      request.headers, request.rawHeaders, request.headersDistinct,
    ]);
    assert.doesNotMatch(JSON.stringify(views), /decree/i);
    assert.deepEqual([views[0].last, views[1].slice(0, 4), views[2].last], ['2', ['first', '1', 'last', '2'], ['2']]);
  }
});

test('the header is removed from an upgrade request', async () => {
  const { body } = await replica.send({ headers: { connection: 'upgrade', upgrade: 'test', 'decree-hook': commandHeader() } });
  assert.match(body, /upgrade/);
  assert.doesNotMatch(body, /decree/);
});

test('inspecting a request reveals no secret', async () => {
  const text = await replica.command(({ request }) => require('node:util').inspect(request, { depth: 6, showHidden: true }));
  assert.ok(!text.includes(TOKEN) && !text.includes(ENTROPY) && !text.includes('00 01 02 03'));
});

test('anything but an authentic command header is an ordinary request', async () => {
  for (const headers of [
    { 'decree-hook': commandHeader({ token: '0'.repeat(64) }) },
    { 'decree-hook': commandHeader({ token: 'é'.repeat(64) }) },
    { 'decree-hook': commandHeader({ version: 9 }) },
    { 'decree-hook': commandHeader({ entropy: 'ab' }) },
    { 'decree-hook': '' },
    { decree_hook: commandHeader() },
  ]) {
    assert.ok(await replica.run(headers, () => Date.now()) > LOG_TIME);
  }
});

test('bogus headers do not disable the real one', async () => {
  const headers = { 'decree-hook': ['bogus', commandHeader(), 'bogus'], decree_hook: 'bogus' };
  assert.equal(await replica.run(headers, () => Date.now()), LOG_TIME);
});

test('a keep-alive connection does not carry a command into the next request', async () => {
  const handler = ({ request }) => [request.socket.remotePort, Date.now(), crypto.randomUUID()];
  const [first, read, retry] = [await replica.command(handler), await replica.read(handler), await replica.command(handler)];
  assert.equal(read[0], first[0]);
  assert.ok(read[1] > LOG_TIME && !UUIDS.includes(read[2]));
  assert.deepEqual(retry, [first[0], LOG_TIME, UUIDS[0]]);
});

test('a body that follows 100 Continue is handled in the command', async () => {
  const request = replica.open({ method: 'POST', headers: { expect: '100-continue', 'decree-hook': commandHeader() } });
  await once(request, 'continue');
  request.end(JSON.stringify([String(({ shared }) => [shared.continueTime, Date.now()]), []]));
  assert.deepEqual(JSON.parse((await readResponse(request)).body), [LOG_TIME, LOG_TIME]);
});

test('response events and work after the response belong to the command', async () => {
  await replica.command(({ response, shared }) => {
    shared.late = new Promise((resolve) => {
      response.on('close', () => setTimeout(() => resolve([Date.now(), crypto.randomUUID()]), 5));
    });
  });
  assert.deepEqual(await replica.read(({ shared }) => shared.late), [LOG_TIME + 5, UUIDS[0]]);
});

test('a concurrent read does not shift a command', async () => {
  const command = replica.command(async ({ shared }) => {
    const first = crypto.randomUUID();
    await new Promise((resolve) => (shared.resume = resolve));
    return [first, crypto.randomUUID()];
  });
  const drawn = await replica.read(async ({ shared }) => {
    while (!shared.resume) await new Promise(setImmediate);
    shared.resume();
    return crypto.randomUUID();
  });
  assert.deepEqual(await command, UUIDS);
  assert.ok(!UUIDS.includes(drawn));
});

test("a read's response events stay outside a command that triggers them", async () => {
  const read = replica.read(({ response, shared }) => new Promise((resolve) => {
    shared.subscriber = response.on('update', () => resolve(Date.now()));
  }));
  await replica.command(async ({ shared }) => {
    while (!shared.subscriber) await new Promise(setImmediate);
    shared.subscriber.emit('update');
  });
  assert.ok(await read > LOG_TIME);
});

test("the server's Date header shows the real time", async () => {
  const { headers } = await replica.send({ method: 'POST', headers: { 'decree-hook': commandHeader() } }, '["() => 1", []]');
  assert.ok(Date.parse(headers.date) > LOG_TIME);
});
