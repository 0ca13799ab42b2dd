'use strict';

const assert = require('node:assert/strict');
const http2 = require('node:http2');
const { after, before, test } = require('node:test');
const { adapt } = require('../src/loaders.cjs');
const { REFUSED, Recording } = require('./support/recording.cjs');
const { listen } = require('./support/sidecar.cjs');

const app = Recording.use();
let server;
let connections = 0;

before(async () => {
  const respond = (request, response) => request.resume().on('end', () => response.end('server'));
  server = await listen(http2.createServer(respond).on('connection', () => (connections += 1)));
});
after(() => server.stop());

/** Posts with the AWS SDK's handler, which `name` keeps between requests. Returns the status and each read. */
async function post({ shared }, name, port, settings = {}, headers = {}) {
  shared[name] ??= new (require('@smithy/node-http-handler').NodeHttp2Handler)(settings);
  const request = { protocol: 'http:', hostname: 'aws.test', port, method: 'POST', path: '/model', query: { a: '1' }, headers };
  const reads = [];
  try {
    const { response } = await shared[name].handle({ ...request, body: 'prompt' });
    reads.push(response.statusCode);
    if (!response.headers['decree-stream']) {
      await require('node:events').once(response.body.on('data', (chunk) => reads.push(String(chunk))), 'end');
      return reads;
    }
    for await (const chunk of response.body) {
      reads.push(chunk.toString('latin1'));
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
  } catch (error) {
    reads.push(error.code ?? error.name, error.message);
  }
  return reads;
}

function frame(text, length = text.length + 4) {
  return `\0\0${String.fromCharCode(length >> 8, length & 0xff)}${text}`;
}

test("a command's session reaches the server only when a read uses it", async () => {
  assert.deepEqual(await app.command(post, 'opened', server.port, {}, { 'x-amz-date': 'now' }), [200, 'sidecar']);
  const [{ method, url, headers, body }] = app.routed;
  assert.deepEqual([method, url, body], ['POST', '/v1/upstreams/_/model?a=1', 'prompt']);
  const names = ['host', 'x-amz-date', 'decree-origin', 'decree-command', 'decree-accept-stream'];
  assert.deepEqual(names.map((name) => headers[name]), [app.sidecar.address, 'now', `http://aws.test:${server.port}`, '7', '1']);
  assert.deepEqual([connections, await app.read(({ shared }) => shared.lookups)], [0, []]);
  for (let round = 0; round < 2; round += 1) {
    assert.deepEqual(await app.read(post, 'opened', server.port), [200, 'server']);
    assert.deepEqual(await app.command(post, 'opened', server.port), [200, 'sidecar']);
  }
  assert.deepEqual([connections, app.file('blocked')], [1, '']);
});

test('a kept session is routed, except under generator 7 or a rule', async () => {
  assert.deepEqual(await app.read(post, 'kept', server.port), [200, 'server']);
  assert.deepEqual(await app.command(post, 'kept', server.port), [200, 'sidecar']);
  assert.deepEqual(await app.commandWith({ version: 7 }, post, 'kept', server.port), [200, 'server']);
  assert.deepEqual(await app.commandWith({ rules: '-aws.test:*' }, post, 'kept', server.port), [200, 'server']);
});

test('a session can be awaited, used for a GET, and closed', async () => {
  assert.deepEqual(await app.command(async () => {
    const { once } = require('node:events');
    const session = require('node:http2').connect('https://aws.test');
    await once(session, 'connect');
    const stream = session.request({ ':path': '/a' }).setEncoding('utf8');
    let text = '';
    stream.on('data', (chunk) => (text += chunk));
    const [[headers]] = await Promise.all([once(stream, 'response'), once(stream, 'close')]);
    await new Promise((resolve) => session.close(resolve));
    return [headers[':status'], text];
  }), [200, 'sidecar']);
});

test('each read returns one frame, and a broken stream gives them all before its error', async () => {
  const frames = [frame('a'.repeat(300)), frame('twelve bytes', 3), frame('b'.repeat(20)), 'rest'];
  for (const breaks of [false, true]) {
    app.respond = (_, response) => {
      response.writeHead(200, { 'decree-stream': 'frames' });
      response.write(frames.join(''), 'latin1', () => (breaks ? response.socket.end() : response.end()));
    };
    const end = breaks ? ['ERR_HTTP2_STREAM_ERROR', 'Stream closed with error code NGHTTP2_INTERNAL_ERROR'] : [];
    assert.deepEqual(await app.command(post, 'isolated', 1, { disableConcurrentStreams: true }), [200, ...frames, ...end]);
  }
});

test("the sidecar enforces a stream's timeout, and reports a failed connection", async () => {
  app.respond = (_, response) => setTimeout(() => response.end('late'), 120);
  assert.deepEqual(await app.command(post, 'limited', 1, { requestTimeout: 40 }), [200, 'late']);
  app.respond = (_, response) => response.writeHead(504, { 'decree-error': 'timeout too slow' }).end();
  assert.equal((await app.command(post, 'limited', 1))[0], 'TimeoutError');
  app.respond = (_, response) => response.writeHead(502, { 'decree-error': 'connect no route' }).end();
  assert.deepEqual(await app.command(post, 'limited', 1), ['ECONNREFUSED', 'no route']);
  assert.deepEqual(app.takeHeaders('decree-timeout'), Array(3).fill('head=40, pause=40'));
});

test('gRPC is refused, unless its address stays direct', async () => {
  for (const headers of [{ 'content-type': 'application/grpc+proto' }, { te: 'trailers' }]) {
    assert.match((await app.command(post, 'grpc', server.port, {}, headers))[1], REFUSED);
    assert.deepEqual(await app.commandWith({ rules: '-aws.test:*' }, post, 'grpc', server.port, {}, headers), [200, 'server']);
  }
  assert.deepEqual(app.routed, []);
});

test("an exporter's call stays direct if undici sends it over HTTP/2", async () => {
  assert.equal(await app.command(async (_, url) => {
    const source = '(client) => client.request({ method: "GET", path: "/" })';
    const send = require('node:vm').runInThisContext(source, '/app/node_modules/langsmith/dist/client.js');
    return (await send(new (require('undici').H2CClient)(url))).body.text();
  }, `http://collector.test:${server.port}`), 'server');
});

test('the AWS SDK signs `host` for a routed request', async () => {
  const source = adapt('(protocol, request) => protocol.indexOf("h2") >= 0 && !request.headers[":authority"]', 'sdk.js');
  const usesAuthority = (_, source) => eval(source)('h2', { protocol: 'https:', hostname: 'aws.test', path: '/', headers: {} });
  assert.deepEqual([await app.command(usesAuthority, source), await app.read(usesAuthority, source)], [false, true]);
});
