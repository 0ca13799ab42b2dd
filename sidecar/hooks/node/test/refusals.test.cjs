'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const net = require('node:net');
const { test } = require('node:test');
const { WebSocketServer } = require('ws');
const { REFUSED, Recording } = require('./support/recording.cjs');
const { listen } = require('./support/sidecar.cjs');

const app = Recording.use();

/** Starts a TCP server that keeps what it receives, and replies to each chunk. */
async function startStore(t, reply = () => 'OK\n', greeting = '') {
  const store = { received: '', connections: 0 };
  const server = await listen(net.createServer((socket) => {
    store.connections += 1;
    t.after(() => socket.destroy());
    socket.on('error', () => {}).write(greeting);
    socket.on('data', (chunk) => {
      store.received += chunk;
      socket.write(reply(chunk.toString('latin1')), 'latin1');
    });
  }));
  t.after(server.stop);
  return Object.assign(store, server);
}

async function connect({ shared }, port) {
  shared.socket = require('node:net').connect(port, 'store.test');
  await require('node:events').once(shared.socket, 'connect');
}

async function send({ shared }, text) {
  try {
    shared.socket.write(text);
    return String((await require('node:events').once(shared.socket, 'data'))[0]);
  } catch (error) {
    return error.message;
  }
}

test('a connection is refused with the usual error, a record and a report', async (t) => {
  const store = await startStore(t);
  const errors = await app.commandWith({ position: 4098 }, (_, port) => Promise.all(['net', 'tls'].map(async (name) => {
    const socket = require(name).connect({ host: 'store.test', port }).end('data');
    const [{ code, message }] = await require('node:events').once(socket, 'error');
    return [code, message];
  })), store.port);
  const message = `Decree refused this command's connection to store.test:${store.port}, because every replica would repeat it. `
    + "The command's earlier changes and calls stand. Send the effect from a subscription, or add the address to allowDirect "
    + 'if repeating it is harmless.';
  assert.deepEqual(errors, Array(2).fill(['ECONNREFUSED', message]));
  assert.equal(app.file('blocked'), `${'\0'.repeat(48)}4098\n`);
  assert.equal(app.file(`status/direct-store.test_${store.port}`), `refused store.test ${store.port} POST /\n`);
  assert.equal(store.connections, 0);
});

test('a write to an open connection is refused, unless a rule, generator 7 or telemetry allows it', async (t) => {
  const store = await startStore(t);
  await app.read(connect, store.port);
  assert.equal(await app.read(send, 'read,'), 'OK\n');
  assert.equal(await app.commandWith({ rules: '-store.test:*' }, send, 'allowed,'), 'OK\n');
  assert.equal(await app.commandWith({ version: 7 }, send, 'old,'), 'OK\n');
  await app.command(async ({ shared }) => {
    require('node:vm').runInThisContext('(socket) => socket.write("log,")', '/app/node_modules/winston/tcp.js')(shared.socket);
    await require('node:events').once(shared.socket, 'data');
  });
  assert.equal(app.file('blocked'), '');
  assert.match(await app.command(send, 'refused,'), REFUSED);
  assert.match(await app.command(({ shared }) => new Promise((resolve) => {
    shared.socket.end('refused,', (error) => resolve(error.message));
  })), REFUSED);
  await app.read(send, 'read');
  assert.equal(store.received, 'read,allowed,old,log,read');
});

test('a write after STARTTLS is refused', async (t) => {
  await app.read(connect, (await startStore(t, () => '')).port);
  await app.read(({ shared }) => {
    shared.socket = require('node:tls').connect({ socket: shared.socket }).on('error', () => {});
  });
  assert.match(await app.command(send, 'refused'), REFUSED);
});

test('a client that flushes later gets the error, reconnects for reads, and does not send the bytes again', async (t) => {
  const store = await startStore(t);
  await app.read(({ shared }, port) => {
    shared.events = new (require('node:events'))();
    shared.unconfirmed = [];
    (function open() {
      shared.socket = require('node:net').connect(port, 'store.test', () => {
        if (shared.unconfirmed.length > 0) shared.socket.write(shared.unconfirmed.pop());
        else shared.events.emit('ready');
      });
      shared.socket.on('error', (error) => shared.events.emit('failure', error)).on('close', () => {
        if (!shared.isClosed) setTimeout(open, 1);
      });
    })();
    return require('node:events').once(shared.events, 'ready');
  }, store.port);
  const [message, time] = await app.command(({ shared }) => new Promise((resolve) => {
    shared.ready = require('node:events').once(shared.events, 'ready');
    shared.unconfirmed.push('INSERT');
    setImmediate(() => shared.socket.write('INSERT'));
    shared.events.once('failure', ({ message }) => resolve([message, Date.now()]));
  }));
  assert.match(message, REFUSED);
  assert.equal(time, await app.command(() => Date.now()));
  await app.read(({ shared }) => shared.ready.then(() => (shared.isClosed = true)));
  await app.read(send, 'SELECT');
  assert.equal(store.received, 'SELECT');
});

test('a refusal that nothing handles does not end the process, and a handler that it cuts short responds', async (t) => {
  const store = await startStore(t);
  await app.command(async (_, port) => {
    await new Promise((resolve) => require('node:net').connect(port, 'store.test').on('close', resolve));
  }, store.port);
  await app.read(connect, store.port);
  await assert.rejects(app.command(({ shared }) => new Promise(() => {
    setImmediate(() => shared.socket.write('refused'));
  })), /Decree refused/);
  assert.equal(await app.read(send, 'read'), 'OK\n');
});

test("a detached command's connection is only reported after its response", async (t) => {
  const store = await startStore(t);
  await app.read(connect, store.port);
  await app.commandWith({ conditions: '- - * 0' }, ({ shared, response }) => new Promise(() => {
    response.end('null');
    shared.socket.write('after');
    shared.reply = require('node:events').once(shared.socket, 'data');
  }));
  await app.read(({ shared }) => shared.reply);
  assert.deepEqual([store.received, app.file('blocked')], ['after', '']);
  assert.equal(app.file(`status/direct-store.test_${store.port}`), `tcp store.test ${store.port} POST /\n`);
  assert.match(await app.commandWith({ conditions: '- - * 0' }, send, 'before'), REFUSED);
});

test('a request that cannot be routed is refused, also on a pooled connection', async () => {
  const post = ({ shared }, port) => new Promise((resolve) => {
    const { Agent, ClientRequest } = require('node:http');
    shared.agent ??= new Agent({ keepAlive: true });
    const receive = (response) => response.resume().on('end', () => resolve('sent'));
    const request = new ClientRequest({ host: 'pay.test', port, method: 'POST', agent: shared.agent }, receive);
    request.on('error', ({ message }) => resolve(message)).end();
  });
  assert.equal(await app.read(post, app.service.port), 'sent');
  for (let round = 0; round < 2; round += 1) assert.match(await app.command(post, app.service.port), REFUSED);
  assert.equal(app.direct.length, 1);
});

test('upgrades and tunnels are refused', async () => {
  const messages = await app.command(async (_, port) => {
    const { once } = require('node:events');
    const undici = require('undici');
    const failure = (emitter) => once(emitter, 'error').then(([error]) => error);
    await once(new undici.WebSocket(`ws://chat.test:${port}`), 'error');
    return (await Promise.all([
      failure(new (require('ws'))(`ws://chat.test:${port}`)),
      failure(require('node:http').request({ host: '127.0.0.1', port, method: 'CONNECT', path: 'mail.test:25' }).end()),
      undici.upgrade(`http://chat.test:${port}`).catch((error) => error),
    ])).map(({ message }) => /connection to (\S+),/.exec(message)[1]);
  }, app.service.port);
  assert.deepEqual(messages, [`chat.test:${app.service.port}`, 'mail.test:25', `chat.test:${app.service.port}`]);
  assert.deepEqual([app.direct, app.routed], [[], []]);
});

test('a message is refused on a WebSocket that the process opened, but not on one that it accepted', async (t) => {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 });
  t.after(() => server.close());
  await once(server, 'listening');
  for (const library of ['ws', 'undici']) {
    const accepted = once(server, 'connection');
    await app.read(({ shared }, library, port) => {
      shared.client = new (require(library).WebSocket)(`ws://chat.test:${port}`);
      return new Promise((resolve) => (shared.client.onopen = () => resolve()));
    }, library, server.address().port);
    const [peer] = await accepted;
    const outcome = Promise.race(['message', 'close'].map((event) => once(peer, event).then(() => event)));
    await app.command(({ shared }) => new Promise((resolve) => {
      shared.client.onclose = () => resolve();
      shared.client.send('refused');
    }));
    assert.equal(await outcome, 'close');
  }

  const port = await app.read(({ shared }) => new Promise((resolve) => {
    shared.server = require('node:net').createServer().listen(0, '127.0.0.1', () => resolve(shared.server.address().port));
    shared.accepted = require('node:events').once(shared.server, 'connection');
  }));
  const received = net.connect(port, '127.0.0.1').toArray();
  await app.command(async ({ shared }) => void (await shared.accepted)[0].end('pushed'));
  assert.equal(String(await received), 'pushed');
});

test('Nodemailer is refused, also with a pooled connection', async (t) => {
  const store = await startStore(t, (text) => {
    if (text.startsWith('DATA')) return '354 go\r\n';
    return /^(?:EHLO|MAIL|RCPT)|\.\r\n$/.test(text) ? '250 ok\r\n' : '';
  }, '220 mail\r\n');
  const mail = ({ shared }, port, pool, from) => {
    shared[`mail${pool}`] ??= require('nodemailer').createTransport({ host: '127.0.0.1', port, pool, name: 'app' });
    return shared[`mail${pool}`].sendMail({ from, to: 'b@test', text: 'hi' }).then(() => 'sent', ({ message }) => message);
  };
  for (const pool of [false, true]) {
    assert.equal(await app.read(mail, store.port, pool, 'read@test'), 'sent');
    assert.match(await app.command(mail, store.port, pool, 'command@test'), REFUSED);
    assert.equal(await app.read(mail, store.port, pool, 'read@test'), 'sent');
  }
  assert.doesNotMatch(store.received, /command@test/);
});

test('ioredis is refused before it queues a command, and stays usable', async (t) => {
  const store = await startStore(t, (text) => '+OK\r\n'.repeat(text.match(/^\*/gm).length));
  const use = async ({ shared }, port, key, enableAutoPipelining) => {
    const settings = { port, host: '127.0.0.1', protocol: 2, enableReadyCheck: false, enableAutoPipelining };
    const redis = shared[`redis${enableAutoPipelining}`] ??= new (require('ioredis'))(settings).on('error', () => {});
    const batch = redis.pipeline().set(key, 2).exec().then(([[error, result]]) => error?.message ?? result);
    return Promise.all([batch, redis.set(key, 1)].map((result) => result.catch(({ message }) => message)));
  };
  for (const pipelines of [false, true]) {
    for (let round = 0; round < 2; round += 1) {
      for (const message of await app.command(use, store.port, 'refused', pipelines)) assert.match(message, REFUSED);
      assert.deepEqual(await app.read(use, store.port, 'read', pipelines), ['OK', 'OK']);
    }
  }
  await app.read(({ shared }) => [shared.redistrue, shared.redisfalse].forEach((redis) => redis.disconnect()));
  assert.deepEqual([store.received.includes('refused'), store.connections], [false, 2]);
});

test("pg's clients and pools are refused, also over a Unix socket, and stay usable", async (t) => {
  const ready = 'Z\0\0\0\x05I';
  const store = await startStore(t, (text) => (text.startsWith('Q') ? `I\0\0\0\x04${ready}` : `R\0\0\0\x08\0\0\0\0${ready}`));
  await app.read(async ({ shared }, port) => {
    const { Client, Pool } = require('pg');
    const connectionString = `postgres://app@db.test:${port}/app`;
    shared.clients = [new Client({ connectionString }), new Pool({ connectionString, max: 1 })];
    for (const client of shared.clients) client.on('error', () => {});
    await shared.clients[0].connect();
  }, store.port);
  const query = ({ shared }, text) => Promise.all(shared.clients.flatMap((client) => [
    client.query(text).then(() => 'ok', ({ message }) => message),
    new Promise((resolve) => client.query(text, (error) => resolve(error?.message ?? 'ok'))),
  ]));
  for (let round = 0; round < 2; round += 1) {
    for (const message of await app.command(query, 'INSERT')) assert.match(message, REFUSED);
    assert.deepEqual(await app.read(query, 'SELECT'), Array(4).fill('ok'));
  }
  assert.deepEqual([store.received.includes('INSERT'), store.connections], [false, 2]);
  assert.deepEqual(await app.commandWith({ rules: `-db.test:${store.port}` }, query, 'INSERT'), Array(4).fill('ok'));
  assert.match(await app.command((_, host) => {
    return new (require('pg').Client)({ host, port: 5433 }).connect().catch(({ message }) => message);
  }, app.directory), /connection to localhost:5433,/);
});

test("pg's native client is refused before it reaches libpq", async () => {
  const messages = await app.command(() => {
    const Module = require('node:module');
    const { _load } = Module;
    Module._load = (name, ...rest) => (name === 'pg-native' ? class Libpq {} : _load(name, ...rest));
    const client = new (require('pg').native.Client)({ host: 'db.test' });
    Module._load = _load;
    return Promise.all([client.connect(), client.query('INSERT')].map((result) => result.catch(({ message }) => message)));
  });
  for (const message of messages) assert.match(message, /^Decree refused this command's connection to db.test:5432,/);
});
