'use strict';

const assert = require('node:assert/strict');
const http = require('node:http');
const { after, before, beforeEach, test } = require('node:test');
const { Replica, TOKEN, commandHeader } = require('./support/replica.cjs');
const { listen, resolveLocally } = require('./support/sidecar.cjs');

/** What each server has received. `service` is the real host, and a proxy too. */
const received = { sidecar: [], service: [] };
let replica, sidecar, service;

function startServer(name) {
  const server = http.createServer({ keepAliveTimeout: 0 }, async (request, response) => {
    const { method, url, headers } = request;
    received[name].push({ method, url, headers, body: Buffer.concat(await request.toArray()).toString() });
    if (url.endsWith('/moved')) response.writeHead(307, { location: headers['move-to'] });
    // The first of two calls finishes last.
    if (url.endsWith('/first')) await second.promise;
    response.end(name, () => url.endsWith('/second') && setTimeout(second.resolve, 20));
  });
  const second = {};
  second.promise = new Promise((resolve) => (second.resolve = resolve));
  for (const event of ['connect', 'upgrade']) {
    server.on(event, ({ method, url }, socket) => {
      received[name].push({ method, url });
      socket.on('error', () => {}).end('HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n');
    });
  }
  return listen(server);
}

before(async () => {
  [replica, sidecar, service] = await Promise.all([Replica.start(), startServer('sidecar'), startServer('service')]);
  await replica.read(resolveLocally);
});
after(() => [replica, sidecar, service].forEach((server) => server.stop()));
beforeEach(async () => {
  Object.assign(received, { sidecar: [], service: [] });
  await lookups();
});

const lookups = () => replica.read(({ shared }) => shared.lookups.splice(0));
const urls = (name) => received[name].splice(0).map(({ url }) => url);

function headersFor(fields = {}) {
  const routes = [
    sidecar.address, 'all=https://api.test', 'llm=https://api.test/v1', `plain=http://api.test:${service.port}/v1`,
    'six=http://[::1]:81/a=b',
  ];
  return { 'decree-hook': commandHeader({ version: 7, ...fields }), 'Decree-Hook-Routes': routes.join(' ') };
}

const command = (...args) => replica.run(headersFor(), ...args);

/** Each posts `body`, and returns the response's text. With `proxy`, it is configured to use that proxy. */
const CLIENTS = {
  fetch: async (_, url, headers, proxy) => {
    const dispatcher = proxy && new (require('undici').ProxyAgent)(proxy);
    return (await fetch(url, { method: 'POST', body: 'body', headers, ...(proxy && { dispatcher }) })).text();
  },
  'undici.request': async (_, url, headers, proxy) => {
    const { Agent, ProxyAgent, request } = require('undici');
    const dispatcher = proxy ? new ProxyAgent({ uri: proxy, proxyTunnel: false, token: 'secret' }) : new Agent();
    return (await request(url, { method: 'POST', body: 'body', headers, dispatcher })).body.text();
  },
  axios: async (_, url, headers, proxy) => {
    const setting = proxy && { host: '127.0.0.1', port: new URL(proxy).port, auth: { username: 'a', password: 'b' } };
    return (await require('axios').post(url, 'body', { headers, proxy: setting || false })).data;
  },
  'node:http': (_, url, headers, proxy) => new Promise((resolve, reject) => {
    const client = require(new URL(url).protocol.slice(0, -1));
    const agent = proxy ? require('https-proxy-agent')(proxy) : new client.Agent({ keepAlive: true });
    const request = client.request(url, { method: 'POST', agent }, (response) => resolve(response.reduce((a, b) => a + b, '')));
    for (const [name, value] of Object.entries(headers)) request.setHeader(name, value);
    request.on('error', reject).end('body');
  }),
};

for (const [name, call] of Object.entries(CLIENTS)) {
  test(`${name} sends a matching request to the sidecar, past any proxy, and never looks up its host`, async () => {
    const sent = { authorization: 'Bearer key', 'Decree-Origin': 'https://forged.test', 'decree-command': '99' };
    const origins = { llm: 'https://api.test', plain: `http://api.test:${service.port}` };
    for (const proxy of ['', `http://${service.address}`]) {
      for (const [upstream, origin] of Object.entries(origins)) {
        assert.equal(await command(call, `${origin}/v1/a%2Fb?q=%20`, sent, proxy), 'sidecar');
        const [{ method, url, body, headers }] = received.sidecar.splice(0);
        assert.deepEqual([method, url, body], ['POST', `/v1/upstreams/${upstream}/a%2Fb?q=%20`, 'body']);
        const names = ['host', 'authorization', 'decree-origin', 'decree-command', 'proxy-authorization', 'decree-accept-stream'];
        const accepts = name === 'fetch' ? '1' : undefined;
        assert.deepEqual(names.map((name) => headers[name]), [sidecar.address, 'Bearer key', origin, '7', undefined, accepts]);
      }
    }
    assert.deepEqual([received.service, await lookups()], [[], []]);
  });

  test(`${name} sends a request with an edited URL past a proxy`, async () => {
    const args = [call, `http://${sidecar.address}/v1/upstreams/llm/x`, {}, `http://${service.address}`];
    await replica.command(...args);
    await replica.read(...args);
    const marks = received.sidecar.map(({ url, headers }) => [url, headers['decree-command'], headers['decree-origin']]);
    assert.deepEqual(marks, [['/v1/upstreams/llm/x', '7', undefined], ['/v1/upstreams/llm/x', 'none', undefined]]);
    assert.deepEqual(received.service, []);
  });
}

test('the longest prefix wins, by whole segments', async () => {
  const expected = {
    'https://API.test:443/v1': '/v1/upstreams/llm',
    'https://api.test/v1?a=/b': '/v1/upstreams/llm?a=/b',
    'https://api.test/v1/': '/v1/upstreams/llm/',
    'https://api.test/v10': '/v1/upstreams/all/v10',
    'https://api.test/V1': '/v1/upstreams/all/V1',
    'https://api.test': '/v1/upstreams/all/',
    'http://[::1]:81/a=b/c': '/v1/upstreams/six/c',
  };
  for (const call of [CLIENTS.fetch, CLIENTS['node:http']]) {
    for (const url of Object.keys(expected)) await command(call, url, {}, '');
    assert.equal(received.sidecar.at(-1).headers['decree-origin'], 'http://[::1]:81');
    assert.deepEqual(urls('sidecar'), Object.values(expected));
  }
});

test('other URLs, upgrades, reads, loads and earlier generators are not routed', async () => {
  const origin = `http://api.test:${service.port}`;
  for (const call of [CLIENTS.fetch, CLIENTS['node:http']]) {
    for (const url of [`${origin}/v10`, `http://api.test.example:${service.port}/v1`]) await command(call, url, {}, '');
    for (const fields of [{ version: 6 }, { position: 'load' }, { position: 'read' }, { token: TOKEN.replace('5', '6') }]) {
      await replica.run(headersFor(fields), call, `${origin}/v1`, {}, '');
    }
    assert.deepEqual(urls('service'), ['/v10', ...Array(5).fill('/v1')]);
  }
  await command(CLIENTS['undici.request'], `https://api.test:${service.port}/v1`, {}, `http://${service.address}`).catch(String);
  await command(async (_, url) => {
    await require('undici').upgrade(url).catch(String);
    const headers = { Connection: 'upgrade', Upgrade: 'websocket' };
    await require('node:events').once(require('node:http').get(url, { headers }), 'response');
  }, `${origin}/v1/socket`);
  assert.deepEqual([urls('service'), urls('sidecar')], [[`api.test:${service.port}`, '/v1/socket', '/v1/socket'], []]);
});

test('the application never sees the routes', async () => {
  const names = ({ request }) => request.rawHeaders.filter((name) => /^decree/i.test(name));
  assert.deepEqual([await command(names), await replica.run({ 'decree-hook-routes': 'a' }, names)], [[], []]);
});

test("a response keeps the application's URL, and a relative redirect stays routed", async () => {
  const seen = await command(async (_, url) => {
    const headers = { 'move-to': 'there' };
    const response = await fetch(new Request(url, { headers }));
    const { request } = await require('axios').get(url, { headers });
    return [response.url, response.clone().url, request.res.responseUrl, `https://${request.host}${request.path}`];
  }, 'https://api.test/v1/moved');
  assert.deepEqual(seen, Array(4).fill('https://api.test/v1/there'));
  assert.deepEqual(urls('sidecar'), Array(2).fill(['/v1/upstreams/llm/moved', '/v1/upstreams/llm/there']).flat());
});

test("a redirect to another host carries neither the hook's headers nor credentials", async () => {
  for (const call of [CLIENTS.fetch, CLIENTS.axios]) {
    await command(call, 'https://api.test/v1/moved', { authorization: 'key', 'move-to': `http://${service.address}/` }, '');
    assert.deepEqual(Object.keys(received.service.pop().headers).filter((name) => /^(decree|authorization)/.test(name)), []);
  }
});

test('routed calls return in the order in which they were started', async () => {
  const order = await command(async () => {
    const order = [];
    await Promise.all(['first', 'second'].map((name) => fetch(`https://api.test/v1/${name}`).then(() => order.push(name))));
    return order;
  });
  assert.deepEqual(order, ['first', 'second']);
});

test("the other forms of a request are routed, and so are undici's pools", async () => {
  await command(async () => {
    const https = require('node:https');
    const send = (...args) => new Promise((resolve) => https.get(...args, (response) => response.resume().on('end', resolve)));
    await send(new URL('https://api.test/v1/url'));
    await send({ hostname: 'api.test', path: '/v1/list', headers: ['Host', 'api.test'] });
    await send('https://api.test/other', { path: '/v1/options', agent: false });
    const pool = new (require('undici').Pool)('https://api.test', { connections: 1 });
    for (const page of [1, 2]) await (await pool.request({ method: 'GET', path: '/v1/pool', query: { page } })).body.text();
    await pool.close();
  });
  assert.deepEqual(received.sidecar.map(({ headers }) => headers.host), Array(5).fill(sidecar.address));
  const paths = ['url', 'list', 'options', 'pool?page=1', 'pool?page=2'];
  assert.deepEqual(urls('sidecar'), paths.map((path) => `/v1/upstreams/llm/${path}`));
});

test('a call fails if the sidecar is down, and does not go direct', async () => {
  const url = `http://api.test:${service.port}/v1`;
  const headers = { ...headersFor(), 'Decree-Hook-Routes': `127.0.0.1:1 plain=${url}` };
  for (const call of Object.values(CLIENTS)) {
    await assert.rejects(replica.run(headers, call, url, {}, ''), /ECONNREFUSED|fetch failed/);
  }
  assert.deepEqual(received.service, []);
});
