'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const http2 = require('node:http2');
const path = require('node:path');
const { after, before, test } = require('node:test');
const { Replica, commandHeader, createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');
const { listen, resolveLocally } = require('./support/sidecar.cjs');

const directory = createHookDirectory();
const status = path.join(directory, 'status');
let replica, service, port;

/** It is a proxy too, which refuses tunnels. */
function createService() {
  return http.createServer({ keepAliveTimeout: 0 }, (_, response) => response.end())
    .on('connect', (_, socket) => socket.on('error', () => {}).end('HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n'));
}

before(async () => {
  service = await listen(createService());
  ({ port } = service);
  const env = { ...hookEnvironment(directory), DECREE_CLASS_ADDRESSES: `own.test:${port}` };
  replica = await Replica.start({ env });
  await replica.read(resolveLocally);
  await replica.read(({ shared }) => {
    shared.get = (...args) => new Promise((resolve) => {
      require('node:http').get(...args, (response) => response.resume().on('end', resolve)).on('error', resolve);
    });
    shared.connect = (...args) => new Promise((resolve) => {
      const socket = require('node:net').connect(...args, () => resolve(void socket.destroy())).on('error', resolve);
    });
    shared.inFile = (file, source) => require('node:vm').runInThisContext(source, `/app/node_modules/${file}`);
  });
});
after(() => [replica, service].forEach((server) => server.stop()));

/** Runs a command for `POST /refunds`, and returns the new reports. */
async function reportsOf(handler, ...args) {
  const routes = `${service.address} llm=https://llm.test`;
  const headers = { 'decree-hook': commandHeader({ version: 7 }), 'decree-hook-routes': routes };
  const body = JSON.stringify([String(handler), args]);
  const response = await replica.send({ method: 'POST', path: '/refunds?secret', headers }, body);
  assert.equal(response.status, 200, response.body);
  return takeReports();
}

function takeReports() {
  return fs.readdirSync(status).filter((name) => name.startsWith('direct-')).sort().map((name) => {
    const line = fs.readFileSync(path.join(status, name), 'utf8');
    fs.rmSync(path.join(status, name));
    return line.replace(` ${port} `, ' PORT ').replace(' POST /refunds\n', '');
  });
}

test("a report has the address and the command's route, at every generator, and is not repeated at once", async () => {
  const call = (_, port) => fetch(`http://Pay+1.test:${port}/charge?card=1`).then(() => {});
  await replica.run({ 'decree-hook': commandHeader({ version: 1 }) }, call, port);
  const file = path.join(status, `direct-pay_1.test_${port}`);
  assert.deepEqual([fs.readFileSync(file, 'utf8'), fs.statSync(file).mode & 0o777], [`http pay+1.test ${port} POST /\n`, 0o644]);
  assert.equal(takeReports().length, 1);
  assert.deepEqual(await reportsOf(call, port), []);
});

test('HTTP clients are reported on a pooled connection, and if they fail', async () => {
  const call = async ({ shared }, port) => {
    shared.agent ??= new (require('node:http').Agent)({ keepAlive: true });
    await shared.get(`http://a.test:${port}`, { agent: shared.agent });
    await (await fetch(`http://b.test:${port}`)).text();
    await require('undici').request('https://c.test:1').catch(String);
    await require('axios').get('https://d.test:1').catch(String);
  };
  await replica.read(call, port);
  await replica.run({ 'decree-hook': commandHeader({ version: 7, position: 'load' }) }, call, port);
  assert.deepEqual(takeReports(), []);
  assert.deepEqual(await reportsOf(call, port), ['http a.test PORT', 'http b.test PORT', 'https c.test 1', 'https d.test 1']);
});

test('a call through a proxy names the service', async () => {
  const reports = await reportsOf(async (_, port) => {
    const proxy = { protocol: 'http', host: 'proxy.test', port };
    for (const url of ['http://e.test', 'https://f.test']) await require('axios').get(url, { proxy }).catch(String);
    const { ProxyAgent, request } = require('undici');
    const dispatcher = new ProxyAgent({ uri: `http://proxy.test:${port}`, proxyTunnel: false });
    for (const url of ['http://g.test', 'https://h.test']) await request(url, { dispatcher }).catch(String);
  }, port);
  assert.deepEqual(reports, ['http e.test 80', 'https f.test 443', 'http g.test 80', 'https h.test 443']);
});

test("other connections are reported, also from an HTTP response's callback", async (t) => {
  const server = await listen(http2.createServer((_, response) => response.end()));
  t.after(server.stop);
  await replica.read(({ shared }, port) => {
    shared.session = require('node:http2').connect(`http://l.test:${port}`);
  }, server.port);
  const reports = await reportsOf(async ({ shared }, port) => {
    const { once } = require('node:events');
    await new Promise((resolve) => {
      require('node:http').get(`http://own.test:${port}`, { agent: false }, () => resolve(shared.connect(port, 'i.test')));
    });
    await once(require('node:tls').connect({ host: 'j.test', port }), 'error');
    await shared.connect({ host: '127.0.0.1', port: 1, servername: 'k.test' });
    await once(shared.session.request().resume(), 'end');
    shared.session.destroy();
  }, port);
  assert.deepEqual(reports, ['tcp i.test PORT', 'tcp j.test PORT', 'tcp k.test 1', `tcp l.test ${server.port}`]);
});

test('the sidecar, the own class and Unix sockets are not reported', async (t) => {
  const socketPath = path.join(directory, 'service.sock');
  const server = createService().listen(socketPath);
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const reports = await reportsOf(async ({ shared }, port, socketPath) => {
    for (const url of [`http://localhost:${port}/v1/upstreams/llm`, `http://own.test:${port}`]) {
      await Promise.all([fetch(url), shared.get(url)]);
    }
    await Promise.all([fetch('https://llm.test'), require('axios').get('https://llm.test')]);
    const { Agent, request } = require('undici');
    for (const path of [socketPath, `${socketPath}.missing`]) {
      await request('http://docker', { dispatcher: new Agent({ connect: { socketPath: path } }) }).catch(String);
      await Promise.all([shared.get('http://docker', { socketPath: path }), shared.connect(path)]);
    }
  }, port, socketPath);
  assert.deepEqual(reports, []);
});

test("telemetry is not reported, but a request through a tracer's wrapper is", async () => {
  const reports = await reportsOf(async ({ shared }, port) => {
    const exporters = [
      '@opentelemetry/otlp-exporter-base/index.js', '@sentry/node-core/build/cjs/transports/http.js',
      'dd-trace/packages/dd-trace/src/exporters/common/request.js', 'langsmith/dist/client.js', 'winston/http.js',
    ];
    const url = `http://collector.test:${port}`;
    for (const file of exporters) {
      const send = shared.inFile(file, '(url, http) => [fetch(url, { method: "POST", body: "a" }), http.get(url)]');
      await send(url, require('node:http'))[0];
    }
    const { context } = require('@opentelemetry/api');
    context.setGlobalContextManager(new (require('@opentelemetry/context-async-hooks').AsyncLocalStorageContextManager)());
    const suppressed = require('@opentelemetry/core').suppressTracing(context.active());
    await context.with(suppressed, () => shared.connect(port, 'collector.test'));
    await shared.inFile('@opentelemetry/instrumentation-http/http.js', '(url) => fetch(url)')(`http://m.test:${port}`);
  }, port);
  assert.deepEqual(reports, ['http m.test PORT']);
});

test('at most 32 addresses are reported', async (t) => {
  const fresh = await startReplica(t, { env: hookEnvironment(directory) });
  await fresh.command((_, port) => {
    const lookup = (_host, _options, callback) => callback(new Error('unknown host'));
    for (let index = 0; index < 40; index += 1) require('node:net').connect({ host: `${index}.test`, port, lookup }).destroy();
  }, port);
  assert.equal(takeReports().length, 32);
});
