'use strict';

const assert = require('node:assert/strict');
const net = require('node:net');
const { test } = require('node:test');
const { REFUSED, Recording } = require('./support/recording.cjs');
const { LOG_TIME } = require('./support/replica.cjs');
const { listen } = require('./support/sidecar.cjs');

const app = Recording.use(require.resolve('./support/short-grace.cjs'));

/** Runs a command, and waits until its grace period has ended. */
async function expiredCommand(settings, handler, ...args) {
  await app.commandWith(settings, async (context, handler, args) => {
    const { shared } = context;
    shared.expired = (async () => {
      const logTime = Date.now();
      while (Date.now() - logTime < 86_400_000) await new Promise((resolve) => setTimeout(resolve, 10));
    })();
    await eval(`(${handler})`)(context, ...args);
  }, String(handler), args);
  await app.read(({ shared }) => shared.expired);
}

const serviceUrl = () => `http://pay.test:${app.service.port}`;

for (const [version, marks, direct] of [[8, Array(4).fill('7'), 0], [7, [], 4]]) {
  test(`late promises and timers of generator ${version} have real values, and ${marks.length} marked calls`, async () => {
    await expiredCommand({ version }, ({ shared }, url) => {
      shared.late = shared.expired.then(async () => {
        await fetch(url);
        await new Promise((resolve) => setTimeout(() => resolve(fetch(url)), 1));
        await new Promise((resolve) => require('node:http').get(url, (response) => {
          response.resume().on('end', () => resolve(require('undici').request(url)));
        }));
        return Date.now();
      });
    }, serviceUrl());
    assert.ok(await app.read(({ shared }) => shared.late) > LOG_TIME + 86_400_000);
    assert.deepEqual([app.takeHeaders('decree-command'), app.direct.length], [marks, direct]);
  });
}

test("a late interval's connection is refused, and reads stay direct", async () => {
  await expiredCommand({}, ({ shared }, port) => {
    shared.failure = new Promise((resolve) => {
      const interval = setInterval(() => {
        if (!shared.isDue) return;
        clearInterval(interval);
        require('node:net').connect(port, 'pay.test').on('error', ({ message }) => resolve(message));
      }, 5);
    });
  }, app.service.port);
  await app.read(({ shared }) => (shared.isDue = true));
  assert.match(await app.read(({ shared }) => shared.failure), REFUSED);
  assert.equal(await app.read(async (_, url) => (await fetch(url)).text(), serviceUrl()), 'service');
});

test('a shared worker takes the mark of each item', async () => {
  await expiredCommand({ position: 5 }, ({ shared }, url) => {
    shared.queue = require('fastq').promise((task) => task(), 1);
    shared.gate = new Promise((resolve) => (shared.open = resolve));
    shared.expired.then(() => shared.queue.push(() => shared.gate.then(() => fetch(url))));
  }, `http://${app.sidecar.address}/v1/upstreams/llm`);
  const push = ({ shared }, url) => void (shared.last = shared.queue.push(() => fetch(url)));
  await app.read(push, `http://${app.sidecar.address}/v1/upstreams/llm`);
  await expiredCommand({ position: 6 }, push, serviceUrl());
  await app.read(({ shared }) => shared.open() ?? shared.last);
  assert.deepEqual(app.takeHeaders('decree-command'), ['5', 'none', '6']);
});

test("a command's connection does not mark what it later receives", async (t) => {
  let peer;
  const store = await listen(net.createServer((socket) => (peer = socket).once('data', () => socket.write('reply'))));
  t.after(store.stop);
  await expiredCommand({ rules: `-${store.address}` }, async ({ shared }, port, url) => {
    const socket = require('node:net').connect(port, '127.0.0.1');
    socket.write('subscribe');
    await require('node:events').once(socket, 'data');
    const callOn = (event) => new Promise((resolve) => socket.once(event, () => resolve(fetch(url))));
    shared.calls = Promise.all([callOn('data'), callOn('close')]);
  }, store.port, serviceUrl());
  peer.end('message');
  await app.read(({ shared }) => shared.calls);
  assert.deepEqual([app.routed.length, app.direct.length], [0, 2]);
});
