// A change that fails a vector here breaks the replay of existing logs.
'use strict';

const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const { once } = require('node:events');
const http = require('node:http');
const { after, before, test } = require('node:test');
const { Instant } = require('../src/instant.cjs');
const { LOG_TIME, Replica, TIMEOUT_MS, commandHeader } = require('./support/replica.cjs');
const { startSidecar } = require('./support/sidecar.cjs');

let replica;
before(async () => (replica = await Replica.start()));
after(() => replica.stop());

const command = (...args) => replica.run({ 'decree-hook': commandHeader({ version: 4 }) }, ...args);

/** Evaluates an expression once in each function, which is given as its file and its name. */
function drawIn(expression, ...functions) {
  return command((_, expression, functions) => functions.map(([filename, name], lineOffset) => {
    const source = `(function ${name}(require) { return ${expression}; })`;
    return String(require('node:vm').runInThisContext(source, { filename, lineOffset })(require));
  }), expression, functions);
}

const VECTORS = {
  'Math.random()': '0.904471513731726',
  'crypto.randomUUID()': '4782fd3d-9946-4b3f-ba00-24b6254527a7',
  'require("node:crypto").randomBytes(8).toString("hex")': '1764de2a6041fa30',
  'require("node:crypto").randomInt(1e9)': '608747051',
};

for (const [expression, expected] of Object.entries(VECTORS)) {
  test(`${expression} matches the vector, whatever other functions draw`, async () => {
    assert.deepEqual(await drawIn(expression, ['/app/orders.js', 'create']), [expected]);
    const moved = ['file:///elsewhere/orders.mjs?v=1', 'create'];
    const values = await drawIn(expression, ['/app/orders.js', 'fillCache'], ['/app/cache.js', 'create'], moved, moved);
    assert.deepEqual(values.map((value) => value === expected), [false, false, true, false]);
  });
}

test('a dependency is named by its package', async () => {
  const values = await drawIn('Math.random()', ['/app/node_modules/a/node_modules/orders/chunk-X1.js', 'create']);
  assert.deepEqual(values, [VECTORS['Math.random()']]);
});

test('a library that wraps a generator draws for its caller', async () => {
  const wrapper = 'require("node:vm").runInThisContext("() => Math.random()", "/node_modules/nanoid/index.js")';
  assert.deepEqual(await drawIn(`${wrapper}()`, ['/app/orders.js', 'create']), [VECTORS['Math.random()']]);
});

test('a caller is found through up to 23 wrappers, whatever the depth of the previous draw', async () => {
  const source = '(function wrap(depth) { return depth > 1 ? wrap(depth - 1) : Math.random(); })';
  const wrapper = `require("node:vm").runInThisContext("${source}", "/node_modules/nanoid/index.js")`;
  for (const depth of [1, 5, 5, 2, 23, 24, 1]) {
    const [value] = await drawIn(`${wrapper}(${depth})`, ['/app/orders.js', 'create']);
    assert.equal(value === VECTORS['Math.random()'], depth < 24, `${depth} wrappers`);
  }
});

test('short waits count only beyond their total', () => {
  const elapsed = (waits) => waits.reduce((instant, wait) => instant.afterWait(wait, true), new Instant(0)).shownTime();
  const cases = [[250], [251], Array(40).fill(50), Array(41).fill(50), Array(42).fill(50), [100, 3000, 100]];
  assert.deepEqual(cases.map(elapsed), [0, 251, 0, 2050, 2100, 3000]);
});

test('a long sleep advances the clock, and a loop that polls it ends', async () => {
  const times = await command(async () => {
    await require('node:timers/promises').setTimeout(5);
    await new Promise((resolve) => setTimeout(resolve, 251));
    const start = Date.now();
    while (Date.now() === start) await new Promise((resolve) => setTimeout(resolve, 250));
    return [start, Date.now()];
  });
  assert.deepEqual(times, [LOG_TIME + 251, LOG_TIME + 2256]);
});

test('loading a snapshot has a fixed clock and no recorded calls', async (t) => {
  const { origin, marks } = await startSidecar(t);
  const time = await replica.run({ 'decree-hook': commandHeader({ version: 4, position: 'load' }) }, async (_, url) => {
    await fetch(url);
    return Array.from({ length: 11_000 }, Date.now).at(-1);
  }, `${origin}/v1/upstreams/llm`);
  assert.deepEqual([time, marks()], [LOG_TIME, ['none']]);
});

test('the results and errors of jobs arrive in the order of submission', async () => {
  const order = await command(async () => {
    const { promisify } = require('node:util');
    const jobs = [
      promisify(require('node:crypto').pbkdf2)('a', 'b', 30_000, 32, 'sha256'),
      require('node:fs/promises').readFile('/dev/null/missing'),
      promisify(require('node:zlib').gzip)('a'),
      crypto.subtle.digest('SHA-256', Buffer.alloc(1)),
    ];
    const order = [];
    await Promise.all(jobs.map((job, index) => job.then(() => order.push(index), () => order.push('error'))));
    return order;
  });
  assert.deepEqual(order, [0, 'error', 2, 3]);
});

/** Starts an upstream that completes the body of `slow` only after that of `fast`. */
async function startUpstream(t, slowBody = 'slow') {
  const server = http.createServer((request, response) => {
    if (request.url.endsWith('fast')) return response.end('fast', () => server.emit('fast'));
    response.writeHead(200, { 'content-length': slowBody.length }).write(slowBody.slice(0, 2));
    return fast.then(() => setTimeout(() => response.end(slowBody.slice(2)), 20));
  });
  const fast = once(server, 'fast');
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}/v1/upstreams/llm/`;
}

test('calls overlap, and return in order with their bodies', async (t) => {
  const url = await startUpstream(t);
  const replies = await command(async (_, url) => {
    const replies = [];
    await Promise.all(['slow', 'fast'].map(async (name) => {
      const response = await fetch(url + name);
      replies.push([response.url, response.headers.get('content-length'), await response.text()]);
    }));
    return replies;
  }, url);
  assert.deepEqual(replies, [[`${url}slow`, '4', 'slow'], [`${url}fast`, '4', 'fast']]);
});

// The log's protocol level sets the sidecar's limit, so a command of any generator can get such a response.
for (const version of [4, 7]) {
  test(`the largest recorded response keeps its place with generator ${version}`, async (t) => {
    const largest = 16 * 2 ** 20;
    const lengths = await replica.run({ 'decree-hook': commandHeader({ version }) }, async (_, url) => {
      const lengths = [];
      await Promise.all(['slow', 'fast'].map(async (name) => {
        const response = await fetch(url + name);
        lengths.push((await response.text()).length);
      }));
      return lengths;
    }, await startUpstream(t, 'x'.repeat(largest)));
    assert.deepEqual(lengths, [largest, 'fast'.length]);
  });
}

test('only unfinished work times out', async (t) => {
  const events = await command(async (_, url) => {
    const events = [];
    const controller = new AbortController();
    const call = fetch(`${url}slow`, { signal: controller.signal }).catch(({ name }) => events.push(name));
    const timeout = setTimeout(() => events.push('timeout'), 251);
    // This job fails without the thread pool, so it has finished however slow the machine is.
    await require('node:fs/promises').readFile(null).catch(() => events.push('job'));
    clearTimeout(timeout);
    setTimeout(() => controller.abort(), 5);
    await call;
    return events;
  }, await startUpstream(t));
  assert.deepEqual(events, ['job', 'AbortError']);
});

test('a stalled result is released and reported', () => {
  const program = (path) => {
    const sequencer = new (require(path).Sequencer)('7');
    const tickets = [{ name: 'the job first', holdLimit: 10 }, { name: 'the job second', holdLimit: 10 }];
    for (const ticket of tickets) sequencer.submit(ticket);
    sequencer.finish(tickets[1], () => sequencer.finish(tickets[0], () => console.log('both delivered')));
  };
  const args = ['-e', `(${program})(process.argv[1])`, require.resolve('../src/sequencer.cjs')];
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: TIMEOUT_MS });
  assert.equal(stdout, 'both delivered\n');
  assert.match(stderr, /command 7 got a later result before that of the job first, because it had waited 0.01 s/);
});
