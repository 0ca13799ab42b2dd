'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const net = require('node:net');
const path = require('node:path');
const { test } = require('node:test');
const { rootCertificates } = require('node:tls');
const { AddressRules } = require('../src/address-rules.cjs');
const { Recording } = require('./support/recording.cjs');
const { createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');
const { listen } = require('./support/sidecar.cjs');

const app = Recording.use();

/** Each posts a body, and returns the response's text. */
const CLIENTS = {
  fetch: async (_, url, proxy) => {
    const { ProxyAgent, fetch: own } = require('undici');
    const dispatcher = proxy && new ProxyAgent(proxy);
    return (await (proxy ? own : fetch)(url, { method: 'POST', body: 'body', dispatcher })).text();
  },
  undici: async (_, url, proxy) => {
    const { Agent, ProxyAgent, request } = require('undici');
    const dispatcher = proxy ? new ProxyAgent({ uri: proxy, proxyTunnel: false }) : new Agent();
    return (await request(url, { method: 'POST', body: 'body', dispatcher })).body.text();
  },
  axios: async (_, url, proxy) => {
    const setting = proxy && { protocol: 'http', host: 'proxy.test', port: 3128, auth: { username: 'me', password: 'p@ss' } };
    return (await require('axios').post(url, 'body', { proxy: setting ?? false })).data;
  },
  'node:http': (_, url, proxy) => new Promise((resolve, reject) => {
    const client = require(new URL(url).protocol.slice(0, -1));
    const agent = proxy ? require('https-proxy-agent')(proxy) : new client.Agent({ keepAlive: true });
    const receive = (response) => resolve(response.reduce((text, chunk) => text + chunk, ''));
    client.request(url, { method: 'POST', agent }, receive).on('error', reject).end('body');
  }),
};

for (const [name, call] of Object.entries(CLIENTS)) {
  test(`${name} sends any call to the default upstream, unless a prefix or a rule covers it`, async () => {
    const rules = `llm=https://api.test/v1 -api.test:443 -direct.test:${app.service.port}`;
    for (const url of ['https://pay.test/a%2Fb?q=1', 'http://pay.test:81', 'https://api.test/v1/chat']) {
      assert.equal(await app.commandWith({ rules }, call, url), 'sidecar');
    }
    const seen = app.routed.map(({ url, headers, body }) => [url, headers['decree-origin'], headers['decree-command'], body]);
    assert.deepEqual(seen, [
      ['/v1/upstreams/_/a%2Fb?q=1', 'https://pay.test', '7', 'body'],
      ['/v1/upstreams/_/', 'http://pay.test:81', '7', 'body'],
      ['/v1/upstreams/llm/chat', 'https://api.test', '7', 'body'],
    ]);
    assert.equal(await app.commandWith({ rules }, call, `http://direct.test:${app.service.port}`), 'service');
    assert.deepEqual(Object.keys(app.direct[0].headers).filter((name) => name.startsWith('decree')), []);
    assert.equal(app.file(`status/direct-direct.test_${app.service.port}`), undefined);
  });

  test(`${name} names its proxy`, async () => {
    for (const url of ['https://pay.test', 'http://pay.test']) await app.command(call, url, 'http://me:p%40ss@proxy.test:3128');
    await app.command(call, 'https://pay.test');
    assert.deepEqual(app.takeHeaders('decree-proxy'), [...Array(2).fill('http://me:p%40ss@proxy.test:3128'), undefined]);
  });

  test(`${name} marks a detached command's call, also with an edited URL`, async () => {
    for (const url of ['https://pay.test', `http://${app.sidecar.address}/v1/upstreams/llm`]) {
      for (const conditions of ['- - * 0', '- label * 0']) await app.commandWith({ conditions }, call, url);
    }
    assert.equal(new Set(app.routed.map(({ headers }) => headers['decree-task'].match(/^[0-9a-f]{24}$/)[0])).size, 1);
    assert.deepEqual(app.takeHeaders('decree-detached'), ['1', undefined, '1', undefined]);
  });

  test(`${name} raises its error for a failed connection`, async () => {
    app.respond = (_, response) => response.writeHead(502, { 'decree-error': 'connect no route' }).end('discarded');
    const outcome = await app.command((context, call) => eval(call)(context, 'https://pay.test').catch((error) => {
      return [error.message, (error.cause ?? error).code];
    }), String(call));
    assert.deepEqual(outcome, [name === 'fetch' ? 'fetch failed' : 'no route', 'ECONNREFUSED']);
  });
}

test('reads, loads and generator 7 stay direct, and so does telemetry', async () => {
  const url = `http://pay.test:${app.service.port}`;
  for (const call of Object.values(CLIENTS)) {
    await app.read(call, url);
    for (const fields of [{ version: 7 }, { position: 'load' }, { position: 'read' }]) await app.commandWith(fields, call, url);
  }
  await app.command(async (_, url) => {
    const source = '(url, http) => [fetch(url), new Promise((resolve) => http.get(url, resolve))]';
    const send = require('node:vm').runInThisContext(source, '/app/node_modules/langsmith/dist/client.js');
    await Promise.all(send(url, require('node:http')));
  }, url);
  assert.deepEqual([app.direct.length, app.routed, app.file('blocked')], [18, [], '']);
});

test('a call that stays direct may use a proxy', async () => {
  const proxy = `http://${app.service.address}`;
  assert.equal(await app.commandWith({ rules: '-cache.test:*' }, CLIENTS.undici, 'http://cache.test', proxy), 'service');
  await app.commandWith({ rules: '-cache.test:*' }, async (_, port) => {
    await require('axios').get('http://cache.test', { proxy: { protocol: 'http', host: '127.0.0.1', port } });
  }, app.service.port);
  assert.deepEqual([app.direct.map(({ url }) => url), app.file('blocked')], [Array(2).fill('http://cache.test/'), '']);
});

test('a call that stays direct may use a tunnel', async (t) => {
  const proxy = await listen(http.createServer().on('connect', (_, socket) => {
    const service = net.connect(app.service.port, '127.0.0.1');
    t.after(() => [socket, service].forEach((end) => end.destroy()));
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    socket.on('error', () => {}).pipe(service).pipe(socket);
  }));
  t.after(proxy.stop);
  for (const call of [CLIENTS.fetch, CLIENTS['node:http']]) {
    const text = await app.commandWith({ rules: '-cache.test:*' }, call, 'http://cache.test', `http://${proxy.address}`);
    assert.equal(text, 'service');
  }
  assert.equal(app.file('blocked'), '');
});

test('a call over a Unix socket is not routed, and has a task if it is for an upstream', async (t) => {
  const socketPath = path.join(app.directory, 'service.sock');
  const server = http.createServer(({ headers }, response) => response.end(`unix ${'decree-task' in headers}`));
  await once(server.listen(socketPath), 'listening');
  t.after(() => server.close().closeAllConnections());
  const texts = await app.command(async (_, socketPath) => {
    const { Agent, request } = require('undici');
    const texts = [];
    for (const url of ['http://docker/info', 'http://localhost/v1/upstreams/llm']) {
      texts.push(await (await request(url, { dispatcher: new Agent({ connect: { socketPath } }) })).body.text());
      texts.push((await require('axios').get(url, { socketPath, proxy: false })).data);
    }
    return texts;
  }, socketPath);
  assert.deepEqual(texts, ['unix false', 'unix false', 'unix true', 'unix true']);
});

test('the first matching rule wins, and loopback names are one host', () => {
  const rules = new AddressRules(['a=http://b:1', '+localhost:81', '-127.0.0.1:*', '-[fd00::1]:5', '-Redis:6379']);
  const leavesDirect = ([host, port]) => rules.leavesDirect({ host, port });
  const direct = [['127.9.0.1', 80], ['::1', 1], ['0.0.0.0', 1], ['::', 1], ['fd00::1', 5], ['redis.', 6379]];
  assert.deepEqual(direct.filter(leavesDirect), direct);
  assert.deepEqual([['::1', 81], ['fd00::1', 6], ['redis', 6380], ['b', 1], ['127.0.0.1.test', 1]].filter(leavesDirect), []);
});

test('parallel calls have tasks that differ, are equal in every replica, and use no entropy', async (t) => {
  const handler = async (_, calls) => {
    const get = (id) => ({ headers: { id } });
    if (calls) {
      await Promise.all([0, 1, 2, 3].map(async (id) => fetch('https://pay.test', get(id))));
      await Promise.all([fetch('https://pay.test', get(4)), fetch('https://pay.test', get(5))]);
      await Promise.all([6, 7].map(async (id) => require('axios').get('https://pay.test', { ...get(id + 10), proxy: false })));
    }
    return crypto.randomUUID();
  };
  const takeTasks = () => Object.fromEntries(app.routed.splice(0).map(({ headers }) => [headers.id, headers['decree-task']]));
  const uuid = await app.command(handler, true);
  const tasks = takeTasks();
  assert.equal(new Set([0, 1, 2, 3, 4, 5].map((id) => tasks[id])).size, 6);
  assert.deepEqual([tasks[5], tasks[16], tasks[17]], [`${tasks[4]}.1`, tasks[0], tasks[1]]);
  await (await startReplica(t)).run(app.headers(), handler, true);
  assert.deepEqual(takeTasks(), tasks);
  assert.equal(await app.command(handler, false), uuid);
});

test("a redirect is routed too, and carries none of the hook's headers to a direct address", async () => {
  const locations = { '/v1/upstreams/_/a': 'https://other.test/b', '/v1/upstreams/_/b': `http://${app.service.address}/c` };
  app.respond = ({ url }, response) => response.writeHead(307, { location: locations[url] }).end();
  for (const call of [CLIENTS.fetch, CLIENTS.axios]) {
    assert.equal(await app.commandWith({ rules: `-${app.service.address}` }, call, 'https://pay.test/a'), 'service');
    assert.deepEqual(app.takeHeaders('decree-origin'), ['https://pay.test', 'https://other.test']);
    const { headers, body } = app.direct.pop();
    assert.deepEqual([Object.keys(headers).filter((name) => name.startsWith('decree')), body], [[], 'body']);
  }
});

test('cookies, HEAD, streamed uploads and an agent that adds headers still work', async () => {
  app.respond = (_, response) => response.writeHead(200, { 'set-cookie': ['a=1', 'b=2'], 'content-length': 2 }).end('ok');
  const seen = await app.command(async () => {
    const { Readable } = require('node:stream');
    const axios = require('axios').create({ proxy: false, baseURL: 'https://pay.test' });
    class Jar extends require('node:https').Agent {
      #cookie = 'a=1';
      addRequest(request, options) {
        request.setHeader('cookie', this.#cookie);
        super.addRequest(request, options);
      }
    }
    await fetch('https://pay.test', { method: 'PUT', duplex: 'half', body: Readable.toWeb(Readable.from([Buffer.from('ab')])) });
    const { headers } = await axios.put('/', Readable.from(['a', 'b']), { httpsAgent: new Jar({ keepAlive: true }) });
    return [
      headers['set-cookie'],
      (await fetch('https://pay.test')).headers.getSetCookie(),
      (await fetch('https://pay.test', { method: 'HEAD' })).headers.get('content-length'),
      (await axios.head('/')).headers['content-length'],
    ];
  });
  assert.deepEqual(seen, [['a=1', 'b=2'], ['a=1', 'b=2'], '2', '2']);
  assert.deepEqual(app.routed.slice(0, 2).map(({ headers, body }) => [body, headers.cookie]), [['ab', undefined], ['ab', 'a=1']]);
});

/** For each way to limit a call to 40 ms: the call, the header that it gives, and the name and code of its error. */
const TIMEOUTS = {
  'a signal of fetch': [
    () => fetch('https://pay.test', { signal: AbortSignal.timeout(40) }),
    'head=300000, pause=300000, total=40', ['TimeoutError', 23],
  ],
  'a combined signal': [
    () => fetch('https://pay.test', { signal: AbortSignal.any([AbortSignal.timeout(9000), AbortSignal.timeout(40)]) }),
    'head=300000, pause=300000, total=40', ['TimeoutError', 23],
  ],
  "undici's dispatcher": [
    () => require('undici').request('https://pay.test', {
      dispatcher: new (require('undici').Agent)({ headersTimeout: 40 }), bodyTimeout: 50,
    }),
    'head=40, pause=50', ['HeadersTimeoutError', 'UND_ERR_HEADERS_TIMEOUT'],
  ],
  axios: [
    () => require('axios').get('https://pay.test', { timeout: 40, proxy: false }),
    'head=40, pause=40', ['AxiosError', 'ECONNABORTED'],
  ],
  'axios without redirects': [
    () => require('axios').get('https://pay.test', { timeout: 40, proxy: false, maxRedirects: 0 }),
    'head=40, pause=40', ['AxiosError', 'ECONNABORTED'],
  ],
  'the option of node:http': [
    () => new Promise((resolve, reject) => {
      const request = require('node:https').get('https://pay.test', { timeout: 40 }, resolve).on('error', reject);
      request.on('timeout', () => request.destroy());
    }),
    'head=40, pause=40', ['Error', 'ECONNRESET'],
  ],
  'a signal of node:http': [
    () => new Promise((resolve, reject) => {
      require('node:https').get('https://pay.test', { signal: AbortSignal.timeout(40) }, resolve).on('error', reject);
    }),
    'total=40', ['AbortError', 'ABORT_ERR'],
  ],
  "the AWS SDK's socket timeout": [
    () => new (require('@smithy/node-http-handler').NodeHttpHandler)({ socketTimeout: 40 }).handle({
      protocol: 'https:', hostname: 'pay.test', path: '/', method: 'GET', headers: {},
    }),
    'head=40, pause=40', ['TimeoutError', null],
  ],
};

for (const [name, [call, header, error]] of Object.entries(TIMEOUTS)) {
  test(`the sidecar enforces the limit of ${name}`, async () => {
    const attempt = () => app.command((_, call) => eval(call)().then(() => 'ok', ({ name, code }) => [name, code]), String(call));
    app.respond = (_, response) => setTimeout(() => response.end(), 120);
    assert.equal(await attempt(), 'ok');
    app.respond = (_, response) => response.writeHead(504, { 'decree-error': 'timeout too slow' }).end('discarded');
    assert.deepEqual(await attempt(), error);
    assert.deepEqual(app.takeHeaders('decree-timeout'), [header, header]);
  });
}

test('a timeout that nothing listens for is not handed over', async () => {
  await app.command(async () => {
    await require('node:events').once(require('node:https').get('https://pay.test', { timeout: 40 }), 'response');
    await require('axios').get('https://pay.test', { proxy: false });
  });
  assert.deepEqual(app.takeHeaders('decree-timeout'), [undefined, undefined]);
});

test('a timeout arrives in order, spares the other calls of its signal, and then aborts it', async () => {
  app.respond = ({ url }, response) => {
    if (url.endsWith('/fails')) response.writeHead(504, { 'decree-error': 'timeout too slow' }).end();
    else setTimeout(() => response.end(), url.endsWith('/first') ? 50 : 100);
  };
  const seen = await app.command(async () => {
    const signal = AbortSignal.timeout(9000);
    const seen = [];
    await Promise.all(['first', 'fails', 'last'].map((name) => fetch(`https://pay.test/${name}`, { signal }).then(
      () => seen.push(name),
      (error) => seen.push(error.name),
    )));
    return [...seen, signal.aborted];
  });
  assert.deepEqual(seen, ['first', 'TimeoutError', 'last', true]);
});

test('a signal still expires after its call', async () => {
  assert.equal(await app.command(async () => {
    const signal = AbortSignal.timeout(100);
    await fetch('https://pay.test', { signal });
    if (!signal.aborted) await require('node:events').once(signal, 'abort');
    return signal.reason.name;
  }), 'TimeoutError');
});

test('a quiet stream holds back neither a later result nor the next command', async () => {
  let stream;
  app.respond = ({ url }, response) => {
    if (!url.endsWith('/events')) return response.end('tool');
    stream = response.writeHead(200, { 'decree-stream': 'events', 'decree-quiet': '1' });
    stream.flushHeaders();
  };
  const result = await app.commandWith({ conditions: '- first * 0' }, async ({ shared }) => {
    shared.event = (await fetch('https://mcp.test/events')).body.getReader().read();
    return (await fetch('https://mcp.test/tool', { method: 'POST' })).text();
  });
  assert.equal(result, 'tool');
  await app.commandWith({ conditions: '- second * 5000' }, () => {});
  stream.end('data: a\n\ndata: b\n\n');
  assert.equal(await app.read(async ({ shared }) => Buffer.from((await shared.event).value).toString()), 'data: a\n\n');
});

test('temporary directories have equal names, unless the name is taken', async () => {
  const handler = async (_, prefix) => {
    const fs = require('node:fs');
    return [fs.mkdtempSync(prefix), await fs.promises.mkdtemp(prefix), await require('node:util').promisify(fs.mkdtemp)(prefix)];
  };
  const create = (fields) => app.commandWith(fields, handler, path.join(app.directory, 'upload-'));
  const names = await create({});
  assert.deepEqual(names.map((name) => fs.statSync(name).mode & 0o777), Array(3).fill(0o700));
  assert.equal(new Set([...names, ...await create({})]).size, 6);
  for (const name of names) fs.rmdirSync(name);
  assert.equal(new Set([...names, ...await create({ version: 7 })]).size, 6);
  assert.deepEqual(await create({}), names);
});

test('the trusted certificates, and no key, are shared before the first https call', async (t) => {
  const directory = createHookDirectory();
  const key = '-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----';
  const certificates = rootCertificates.slice(0, 4).map((text) => text.trim());
  fs.mkdirSync(path.join(directory, 'certs'));
  const [extra, file, bundle] = ['extra.pem', 'file.pem', 'bundle.pem', 'certs/a.0'].map((name, index) => {
    fs.writeFileSync(path.join(directory, name), `${certificates[index]}\n${index === 2 ? key : ''}\n${certificates[0]}\n`);
    return path.join(directory, name);
  });
  const replica = await startReplica(t, {
    env: {
      ...hookEnvironment(directory), NODE_USE_SYSTEM_CA: '0', NODE_EXTRA_CA_CERTS: extra, SSL_CERT_FILE: file,
      AWS_CA_BUNDLE: bundle, SSL_CERT_DIR: `${directory}/missing:${directory}/certs`,
    },
  });
  const trust = path.join(directory, 'status/trust.pem');
  await replica.run(app.headers(), CLIENTS.fetch, 'http://pay.test');
  assert.equal(fs.existsSync(trust), false);
  await replica.run(app.headers(), CLIENTS.fetch, 'https://pay.test');
  assert.deepEqual([fs.readFileSync(trust, 'utf8'), fs.statSync(trust).mode & 0o777], [`${certificates.join('\n')}\n`, 0o644]);
});
