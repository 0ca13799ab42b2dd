'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { commandHeader, createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');
const { startSidecar } = require('./support/sidecar.cjs');

const FORGED = { 'Decree-Command': '99' };

const CLIENTS = {
  fetch: async (_, url, headers) => (await fetch(url, { headers })).text(),
  undici: async (_, url, headers) => (await require('undici').request(url, { headers })).body.text(),
  axios: async (_, url, headers) => (await require('axios').post(url, 'body', { headers })).status,
  'node:http': (_, url, headers) => new Promise((resolve) => {
    require('node:http').get(url, { headers }, (response) => response.resume().on('end', resolve));
  }),
  'node:http with a list of headers': (_, url, headers) => new Promise((resolve) => {
    const list = ['host', new URL(url).host, ...Object.entries(headers).flat()];
    require('node:http').get(url, { headers: list }, (response) => response.resume().on('end', resolve));
  }),
};

for (const [name, call] of Object.entries(CLIENTS)) {
  test(`${name} marks calls to upstreams and barrier reads, and no others`, async (t) => {
    const [replica, { origin, marks }] = [await startReplica(t), await startSidecar(t)];
    const url = `${origin}/v1/upstreams/llm/x`;
    await replica.command(call, url, {});
    await replica.read(call, url, {});
    await replica.command(call, url.replace('127.0.0.1', 'localhost'), FORGED);
    await replica.read(call, url, FORGED);
    await replica.command(call, `${origin}/v1/status?/v1/upstreams/llm`, {});
    assert.deepEqual(marks(), ['7', 'none', '7', 'none', undefined]);
    await replica.command(call, `${origin}/v1/barrier?timeout=1`, {});
    await replica.command(call, `${origin}/orders`, { 'Decree-Read': 'barrier' });
    await replica.command(call, `${origin}/v1/barriers`, { vary: 'decree-read' });
    assert.deepEqual(marks(), ['7', '7', undefined]);
  });
}

/** Starts a replica whose proxy is at `origin`, and whose Service is `shop.test` on the same port. */
async function startInClass(t, origin) {
  const { port } = new URL(origin);
  const directory = createHookDirectory();
  fs.writeFileSync(path.join(directory, 'addresses'), `[::]:${port},localhost:${port}`);
  const env = { ...hookEnvironment(directory), DECREE_CLASS_ADDRESSES: `web:80, Shop.test:${port},$(UNSET)` };
  const replica = await startReplica(t, { env });
  await replica.read(() => {
    const dns = require('node:dns');
    const { lookup } = dns;
    dns.lookup = (_host, ...rest) => lookup('127.0.0.1', ...rest);
  });
  return replica;
}

for (const [name, call] of Object.entries(CLIENTS)) {
  test(`${name} marks a command's reads of its own class from generator 5, and of no other server`, async (t) => {
    const [{ origin, marks }, other] = [await startSidecar(t), await startSidecar(t)];
    const replica = await startInClass(t, origin);
    const send = (fields, url, headers = {}) => replica.run({ 'decree-hook': commandHeader(fields) }, call, url, headers);
    const service = origin.replace('127.0.0.1', 'shop.test');
    await send({ version: 5 }, origin, FORGED);
    await send({ version: 7 }, service);
    await send({ version: 7 }, origin.replace('127.0.0.1', 'shop.test.'));
    assert.deepEqual(marks(), ['7', '7', '7']);

    await send({ version: 4 }, service);
    await send({ version: 7, position: 'load' }, service);
    await replica.read(call, service, {});
    await send({ version: 7 }, origin.replace('127.0.0.1', 'shop.test.example'));
    await send({ version: 7 }, other.origin);
    assert.deepEqual([...marks(), ...other.marks()], Array(5).fill(undefined));
  });
}

test('the address of a read counts, and not its Host header', async (t) => {
  const [own, other] = [await startSidecar(t), await startSidecar(t)];
  const replica = await startInClass(t, own.origin);
  for (const [to, named] of [[own, other], [other, own]]) {
    const headers = { host: new URL(named.origin).host };
    await replica.run({ 'decree-hook': commandHeader({ version: 7 }) }, CLIENTS['node:http'], to.origin, headers);
  }
  assert.deepEqual([own.marks(), other.marks()], [['7'], [undefined]]);
});

test('a redirect does not carry the mark', async (t) => {
  const [replica, { origin, marks }] = [await startReplica(t), await startSidecar(t)];
  for (const call of [CLIENTS.fetch, CLIENTS.axios]) await replica.command(call, `${origin}/v1/upstreams/llm/redirect`, {});
  assert.deepEqual(marks(), ['7', undefined, '7', undefined]);
});

test('a call to another host is not marked', async (t) => {
  const [replica, { origin, marks }] = [await startReplica(t), await startSidecar(t)];
  await replica.command(async (_, url) => {
    const lookup = (_host, _options, callback) => callback(null, [{ address: '127.0.0.1', family: 4 }]);
    const { Agent, request } = require('undici');
    await request(url, { dispatcher: new Agent({ connect: { lookup } }) });
    await new Promise((resolve) => require('node:http').get(url, { lookup }, resolve));
  }, `${origin.replace('127.0.0.1', 'other.test')}/v1/upstreams/llm`);
  assert.deepEqual(marks(), [undefined, undefined]);
});

test('a call through a Unix socket is marked, whatever its host', async (t) => {
  const socketPath = path.join(createHookDirectory(), 'api.sock');
  const [replica, { marks }] = [await startReplica(t), await startSidecar(t, { listen: { path: socketPath } })];
  const call = async ({ shared }, socketPath, headers) => {
    const { Agent, request } = require('undici');
    shared.dispatcher ??= new Agent({ connect: { socketPath } });
    const url = 'http://sidecar/v1/upstreams/llm';
    await (await request(url, { dispatcher: shared.dispatcher, headers, method: 'POST', body: 'body' })).body.text();
    await new Promise((resolve) => require('node:http').get(url, { socketPath, headers }, resolve));
  };
  await replica.command(call, socketPath, FORGED);
  await replica.read(call, socketPath, FORGED);
  assert.deepEqual(marks(), ['7', '7', 'none', 'none']);
});

const QUEUEING_CLIENTS = {
  undici: ({ shared }, origin) => {
    const { Pool, request } = require('undici');
    const dispatcher = new Pool(origin, { connections: 1 });
    shared.call = (url, signal) => request(url, { dispatcher, signal }).then(({ body }) => body.text(), String);
  },
  'node:http': ({ shared }) => {
    const http = require('node:http');
    const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
    shared.call = (url, signal) => new Promise((resolve) => {
      http.get(url, { agent, signal }, (response) => response.resume().on('end', resolve)).on('error', resolve);
    });
  },
};

for (const [name, prepare] of Object.entries(QUEUEING_CLIENTS)) {
  test(`a call that waits for a connection of ${name} keeps the mark of its caller`, async (t) => {
    const [replica, { origin, calls }] = [await startReplica(t), await startSidecar(t)];
    const url = `${origin}/v1/upstreams/llm`;
    const enqueue = ({ shared }, url) => void shared.calls.push(shared.call(url));
    await replica.read(prepare, origin);
    await replica.read(({ shared }, url) => {
      shared.blocker = new AbortController();
      shared.calls = [shared.call(url, shared.blocker.signal)];
    }, `${url}/hang`);
    for (const caller of ['command', 'read', 'command']) await replica[caller](enqueue, `${url}/${caller}`);
    await replica.read(({ shared }) => {
      shared.blocker.abort();
      return Promise.all(shared.calls);
    });
    const marks = (caller) => calls.filter(({ url }) => url.endsWith(caller)).map(({ mark }) => mark);
    assert.deepEqual([marks('command'), marks('read')], [['7', '7'], ['none']]);
  });
}

test('a request keeps the mark of its creator when other code ends it', async (t) => {
  const [replica, { origin, marks }] = [await startReplica(t), await startSidecar(t)];
  await replica.command(({ shared }, url) => {
    shared.call = require('node:http').request(url, { method: 'POST' });
  }, `${origin}/v1/upstreams/llm`);
  await replica.read(({ shared }) => new Promise((resolve) => shared.call.end().on('response', () => resolve())));
  assert.deepEqual(marks(), ['7']);
});
