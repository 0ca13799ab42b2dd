// Plays the sidecar's local API, with a model behind it.
'use strict';

const { once } = require('node:events');
const http = require('node:http');
const { setTimeout: sleep } = require('node:timers/promises');

process.env.no_proxy = '*';

const CHUNKS = ['a', 'b', 'c'].map((content) => JSON.stringify({ choices: [{ delta: { content } }] }));
const EVENTS = [...CHUNKS, '[DONE]'].map((data) => `data: ${data}\n\n`).join('');

/**
 * Starts a server that lists the requests it receives. A first attempt to create an embedding fails.
 * If `slow`, it responds late and in small pieces. The header `delay` postpones one response.
 */
async function startSidecar(test, { listen = { host: '127.0.0.1', port: 0 }, slow = false } = {}) {
  const calls = [];
  // A request fails if the server closes its idle connection at that moment, and clients then retry.
  const server = http.createServer({ keepAliveTimeout: 0 }, async (request, response) => {
    const { method, url, headers } = request;
    const body = Buffer.concat(await request.toArray()).toString();
    calls.push({ method, url, body, mark: headers['decree-command'] });
    if (url.endsWith('/hang')) return;
    if (url.endsWith('/redirect')) return response.writeHead(307, { location: '/elsewhere' }).end();
    if (headers.delay) await sleep(Number(headers.delay));
    if (slow) await sleep(150);
    if (url.endsWith('/embeddings') && headers['x-stainless-retry-count'] === '0') return response.writeHead(500).end();
    if (!body.includes('"stream":true')) return response.writeHead(200, { 'content-type': 'application/json' }).end('{}');
    for (const piece of slow ? EVENTS.match(/[^]{1,7}/g) : [EVENTS]) {
      response.write(piece);
      await sleep(1);
    }
    response.end();
  });
  await once(server.listen(listen), 'listening');
  test.after(() => server.close().closeAllConnections());
  return { calls, origin: `http://127.0.0.1:${server.address().port}`, marks: () => calls.splice(0).map(({ mark }) => mark) };
}

/**
 * Starts a server on the loopback interface. The caller closes it with `stop`.
 *
 * @param {import('node:net').Server} server
 */
async function listen(server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address();
  const stop = () => {
    server.close();
    server.closeAllConnections?.();
  };
  return { port, address: `127.0.0.1:${port}`, stop };
}

/** Runs in a replica. It makes every name resolve to the loopback interface, and lists the names in `shared.lookups`. */
function resolveLocally({ shared }) {
  const dns = require('node:dns');
  const { lookup } = dns;
  shared.lookups = [];
  dns.lookup = (host, ...rest) => {
    if (host !== '127.0.0.1') shared.lookups.push(host);
    return lookup('127.0.0.1', ...rest);
  };
}

module.exports = { listen, resolveLocally, startSidecar };
