'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const http = require('node:http');
const net = require('node:net');
const path = require('node:path');
const { after, afterEach, before, test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { LOG_TIME, Replica, TOKEN, commandHeader, readResponse } = require('./support/replica.cjs');

const LONG_WAIT_MS = 30_000;
const FRAMEWORKS = ['http', 'express4', 'express5', 'fastify'];

/** Replies late, as a database or a web service does. */
const database = net.createServer((socket) => {
  socket.on('error', () => {}).on('data', (data) => String(data) === 'query' && setTimeout(() => socket.write('row'), 30));
});
const service = http.createServer((_, response) => setTimeout(() => response.end('done'), 30));

let replica;
let gateCount = 0;
before(async () => {
  await Promise.all([database, service].map((server) => once(server.listen(0, '127.0.0.1').unref(), 'listening')));
  replica = await Replica.start({ program: path.join(__dirname, 'support/frameworks.cjs'), flags: ['--expose-gc'] });
});
after(() => replica.stop());
afterEach(() => untilRunning(undefined));

function encode(route, args = []) {
  return encodeURIComponent(JSON.stringify([String(route), args]));
}

function open({ framework = 'http', label = 'a', key = 'k', wait = LONG_WAIT_MS, headers = {} }, route, ...args) {
  const value = `${commandHeader({ version: 6 })} - ${label} ${key} ${wait}`;
  return replica.open({ method: 'POST', headers: { framework, route: encode(route, args), 'decree-hook': value, ...headers } });
}

function command(options, route = ({ respond }) => respond(), ...args) {
  return readResponse(open(options, route, ...args).end());
}

async function read(route, ...args) {
  const { body } = await replica.send({ headers: { framework: 'http', route: encode(route, args) } });
  return JSON.parse(body);
}

/** Returns what earlier commands have logged when the next command of their key starts. */
async function logAtNextCommand() {
  const { body } = await command({ label: '-' }, ({ respond, shared }) => respond(shared.log.splice(0)));
  return JSON.parse(body);
}

/** Returns the labels of the handlers that block a key. */
async function blockers(key = 'k') {
  const { status, headers, body } = await command({ label: '-', key, wait: 0 });
  if (status === 200) return undefined;
  assert.deepEqual([status, headers['decree-hook-refused'], body], [503, 'handler', '']);
  assert.ok(headers['decree-hook-process']);
  return headers['decree-hook-running'];
}

async function running() {
  const { headers } = await replica.send({ path: '/.decree/hook', headers: { 'decree-hook': `${TOKEN} probe` } });
  return headers['decree-hook-running'];
}

async function untilRunning(labels) {
  for (let count = 0; count < 4_000 && await running() !== labels; count += 1) await sleep(5);
  assert.equal(await running(), labels);
}

function openGate(name) {
  return read(({ respond, gate }, name) => respond(gate(name).open()), name);
}

/** Starts a handler that continues after its response. Returns a function that lets it end. */
async function linger(options) {
  const name = gateCount++;
  const { status } = await command(options, async ({ respond, gate }, name) => {
    respond();
    await gate(name);
  }, name);
  assert.equal(status, 200);
  return () => openGate(name);
}

for (const framework of FRAMEWORKS) {
  test(`${framework}: a handler lasts until its route's promise settles`, async () => {
    const end = await linger({ framework });
    assert.deepEqual([await running(), await blockers()], ['a', 'a']);
    await end();
  });

  test(`${framework}: a handler that leaves no work blocks nothing`, async () => {
    await command({ framework }, async ({ respond }) => respond(await null));
    assert.deepEqual([await blockers(), await running()], [undefined, undefined]);
  });

  test(`${framework}: a handler ends if it throws after its response`, async () => {
    await command({ framework }, async ({ respond, shared }) => {
      respond();
      await new Promise((resolve) => setTimeout(resolve, 20));
      shared.log.push('written');
      throw new Error('late');
    });
    assert.deepEqual(await logAtNextCommand(), ['written']);
    const isUnhandled = framework === 'http' || framework === 'express4';
    const errors = await read(({ respond, shared }) => respond(shared.errors.splice(0)));
    assert.deepEqual(errors, isUnhandled ? ['unhandledRejection: late'] : []);
  });
}

test("Fastify's onResponse hooks count", async () => {
  await command({ framework: 'fastify', headers: { hook: encode(({ gate }) => gate('hook')) } });
  assert.equal(await blockers(), 'a');
  await openGate('hook');
});

for (const event of ['finish', 'close']) {
  test(`a listener of ${event} counts, and is removed as usual`, async () => {
    await command({}, ({ response, respond, shared, gate }, event) => {
      response.once(event, async function listener() {
        await gate(event);
        shared.log.push(response.listeners(event).includes(listener));
      });
      respond();
    }, event);
    assert.equal(await blockers(), 'a');
    await openGate(event);
    assert.deepEqual(await logAtNextCommand(), [false]);
  });
}

const OPERATIONS = {
  'timers': (done) => setTimeout(() => setTimeout(done, 20), 20),
  'a sleep': (done) => require('node:timers/promises').setTimeout(30).then(done),
  'immediates': (done) => (function next(count) {
    setImmediate(count === 0 ? done : next, count - 1);
  })(200),
  'file operations': async (done) => {
    for (let count = 0; count < 20; count += 1) await require('node:fs/promises').readFile(__filename);
    require('node:fs').readFile(__filename, done);
  },
  'a hash': (done) => require('node:crypto').pbkdf2('a', 'b', 50_000, 32, 'sha256', done),
  'compression': (done) => require('node:zlib').gzip(Buffer.alloc(2 ** 22), done),
  'a fetch': (done, { url }) => fetch(url).then((response) => response.text()).then(done),
  'a call with node:http': (done, { url }) => require('node:http').get(url, (response) => response.resume().on('end', done)),
  'queries on a pooled connection': (done, { socket }) => {
    socket.once('data', () => socket.once('data', done).write('query')).write('query');
  },
};

for (const [name, start] of Object.entries(OPERATIONS)) {
  test(`the next command waits for ${name} that no route awaits`, async () => {
    await read(({ respond, shared }, port) => {
      shared.socket ??= require('node:net').connect(port, '127.0.0.1');
      respond();
    }, database.address().port);
    await command({ headers: { connection: 'close' } }, ({ respond, shared }, source, url) => {
      respond();
      eval(source)(() => shared.log.push('written'), { url, socket: shared.socket });
    }, String(start), `http://127.0.0.1:${service.address().port}/`);
    assert.deepEqual(await logAtNextCommand(), ['written']);
  });
}

test('long-lived and finished things block nothing', async () => {
  await command({}, ({ respond, shared, gate }) => {
    shared.timers = [setInterval(() => {}, 500), setTimeout(() => {}, 900).unref(), setTimeout(() => {}, 60_000)];
    clearTimeout(setTimeout(() => {}, 900));
    AbortSignal.timeout(900);
    gate('never').then(() => {});
    for (let count = 0; count < 3_000; count += 1) require('node:crypto').pbkdf2Sync('a', 'b', 1, 1, 'sha256');
    require('node:zlib').gzipSync('a');
    require('node:zlib').createGzip();
    new (require('node:async_hooks').AsyncResource)('Session');
    respond();
  });
  assert.equal(await blockers(), undefined);
  await read(({ respond, shared }) => respond(shared.timers.forEach(clearTimeout)));
});

test('a polling loop and a connection that never replies stop counting', async () => {
  await command({}, ({ respond, shared }, port) => {
    shared.logger = require('node:net').connect(port, '127.0.0.1');
    shared.logger.write('line');
    (function poll() {
      shared.log.push('poll');
      shared.poller = setTimeout(poll, 700);
    })();
    respond();
  }, database.address().port);
  assert.ok((await logAtNextCommand()).length >= 3);
  await command({}, ({ respond, shared }) => respond(shared.logger.write('line')));
  assert.equal(await blockers(), undefined);
  await read(({ respond, shared }) => {
    clearTimeout(shared.poller);
    shared.logger.destroy();
    respond(shared.log.splice(0));
  });
});

test('a promise that nothing can resolve stops counting once it is collected', async () => {
  await command({}, ({ respond }) => new Promise(() => respond()));
  while (await running()) await read(({ respond }) => respond(globalThis.gc()));
});

test('a handler ends if it throws before it responds', async () => {
  const request = open({}, ({ shared }) => {
    shared.hasThrown = true;
    throw new Error('early');
  }).on('error', () => {}).end();
  while (!await read(({ respond, shared }) => respond(shared.hasThrown)));
  await untilRunning(undefined);
  assert.deepEqual(await read(({ respond, shared }) => respond(shared.errors.splice(0))), ['uncaughtException: early']);
  request.destroy();
});

test('a handler ends if its connection is aborted', async () => {
  const request = open({}, () => {}).on('error', () => {}).end();
  await untilRunning('a');
  request.destroy();
});

test('a handler ends if the connection is lost while its response is queued', async () => {
  const socket = net.connect(replica.port, '127.0.0.1');
  for (const label of ['a', 'b']) {
    const value = `${commandHeader({ version: 6 })} - ${label} ${label} 0`;
    socket.write(`GET / HTTP/1.1\r\nhost: a\r\nframework: http\r\nroute: ${encode(() => {})}\r\ndecree-hook: ${value}\r\n\r\n`);
  }
  await untilRunning('a b');
  socket.destroy();
});

test('a handler blocks equal keys, and * matches every key', async () => {
  const ends = [await linger({ label: 'a', key: 'k' }), await linger({ label: 'b', key: 'l' })];
  assert.deepEqual([await blockers('k'), await blockers('m'), await blockers('*')], ['a', undefined, 'a b']);
  for (const end of ends) await end();
  const end = await linger({ label: 'c', key: '*' });
  assert.equal(await blockers('m'), 'c');
  await end();
});

test('only the 16 oldest handlers are listed', async () => {
  const labels = [...'abcdefghijklmnopq'];
  const ends = [];
  for (const label of labels) ends.push(await linger({ label, key: label }));
  const oldest = labels.slice(0, 16).join(' ');
  assert.deepEqual([await running(), await blockers('*')], [oldest, oldest]);
  for (const end of ends) await end();
});

test('a handler without a label is not tracked, and a command with five fields is not blocked', async () => {
  const ends = [await linger({ label: '-' })];
  assert.deepEqual([await running(), await blockers()], [undefined, undefined]);
  ends.push(await linger({ key: '*' }));
  ends.push(await linger({ headers: { 'decree-hook': commandHeader({ version: 6 }) } }));
  assert.equal(await running(), 'a');
  for (const end of ends) await end();
});

test('released handlers block nothing, but are still listed', async () => {
  const ends = [await linger({ label: 'a' }), await linger({ label: 'b', key: 'l' })];
  await command({ label: '-', wait: 'release' });
  assert.deepEqual([await blockers('*'), await running()], ['b', 'a b']);
  for (const end of ends) await end();
});

test('a retry is tracked apart from the earlier attempt', async () => {
  const endFirst = await linger({});
  const endRetry = await linger({ wait: 'release' });
  await endFirst();
  await untilRunning('a');
  assert.equal(await blockers(), 'a');
  await endRetry();
});

test("a held command keeps its body and its clock, and sees the handler's result", async () => {
  await command({}, async ({ respond, shared, gate }) => {
    respond();
    await gate('held');
    shared.log.push('written');
  });
  const held = readResponse(open({ label: 'b' }, async ({ request, respond, shared }) => {
    const log = shared.log.splice(0);
    respond([log, Buffer.concat(await request.toArray()).length, Date.now()]);
  }).end(Buffer.alloc(2 ** 22)));
  assert.deepEqual([await blockers(), await running()], ['a', 'a']);
  await openGate('held');
  assert.deepEqual(JSON.parse((await held).body), [['written'], 2 ** 22, LOG_TIME]);
});

test('the application sees neither a refused command nor a held one that was aborted', async () => {
  const end = await linger({});
  const route = ({ respond, shared }) => respond(shared.log.push('seen'));
  const aborted = open({ label: 'b' }, route).on('error', () => {}).end();
  await once(aborted, 'finish');
  const refused = open({ label: 'c', wait: 20, headers: { connection: 'close' } }, route).end(Buffer.alloc(2 ** 23));
  assert.equal((await readResponse(refused)).headers['decree-hook-running'], 'a');
  aborted.destroy();
  await blockers();
  await end();
  assert.deepEqual(await logAtNextCommand(), []);
});
