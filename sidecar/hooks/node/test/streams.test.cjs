// A change that fails a test of the units or of their order breaks the replay of existing logs.
'use strict';

const assert = require('node:assert/strict');
const { EventEmitter, once } = require('node:events');
const http = require('node:http');
const { after, before, test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { Units } = require('../src/units.cjs');
const { Replica, TIMEOUT_MS, TOKEN, commandHeader } = require('./support/replica.cjs');
const { listen } = require('./support/sidecar.cjs');

const events = (...values) => values.map((value) => `data: ${JSON.stringify(value)}\n\n`);
const FINISH = { type: 'finish', usage: { inputTokens: {}, outputTokens: {} }, finishReason: { unified: 'stop' } };
/** By the first segment of the path. A second one can break the stream, or leave it open. */
const STREAMS = {
  a: events(1, 2, 3),
  b: events(4, 5),
  lines: ['{}\n', '\n', 'rest'],
  openai: events(...['a', 'b', 'c'].map((content) => ({ choices: [{ delta: { content } }] }))),
  vercel: events(
    { type: 'text-start', id: '1' },
    { type: 'text-delta', id: '1', delta: 'a' },
    { type: 'tool-call', toolCallId: '1', toolName: 'look', input: '{}' },
    ...['b', 'c'].map((delta) => ({ type: 'text-delta', id: '1', delta })),
    { type: 'text-end', id: '1' },
    FINISH,
  ),
};
/** How the sidecar sends a stream. A replay sends it at once. */
const PACES = {
  replay: (units) => [units.join('')],
  live: (units) => units,
  fragments: (units, name) => units.join('').match(name === 'a' ? /[^]{1,2}/g : /[^]{1,50}/g),
};

const signals = new EventEmitter();
let replica, sidecar;

async function serve(request, response) {
  const [, , , pace, name, ending, connection] = request.url.split('/');
  await request.toArray();
  if (request.headers['decree-accept-stream'] !== '1') return response.end('whole');
  if (connection === 'close') response.setHeader('connection', 'close');
  response.writeHead(200, { 'content-type': 'text/event-stream', 'decree-stream': name === 'lines' ? 'lines' : 'events' });
  response.on('close', () => signals.emit('close'));
  for (const piece of PACES[pace](STREAMS[name], name)) {
    if (pace !== 'replay') await sleep(2);
    response.write(piece);
  }
  if (ending === 'held') await once(signals, 'release');
  // Node 26 passes a response's writes to the socket only after this tick.
  if (ending === 'broken') setImmediate(() => request.socket.end());
  else if (ending !== 'open') response.end();
}

before(async () => {
  [replica, sidecar] = await Promise.all([Replica.start(), listen(http.createServer({ keepAliveTimeout: 0 }, serve))]);
  await replica.read(({ shared }) => {
    shared.text = (bytes) => Buffer.from(bytes).toString();
    shared.job = () => crypto.subtle.digest('SHA-256', Buffer.alloc(1));
  });
});
after(() => [replica, sidecar].forEach((server) => server.stop()));

function command(pace, handler, conditions = '') {
  const routes = `${sidecar.address} ${pace}=https://api.test`;
  return replica.run({ 'decree-hook': commandHeader({ version: 7 }) + conditions, 'decree-hook-routes': routes }, handler);
}

/** Runs a command at every pace, and returns its result, which must be the same each time. */
async function atEveryPace(handler) {
  const results = [];
  for (const pace of Object.keys(PACES)) results.push(await command(pace, handler));
  for (const result of results) assert.deepEqual(result, results[0]);
  return results[0];
}

test('units do not depend on where the chunks end', () => {
  const cases = [
    [true, ['a\nb\n\n', '\nc\r\n\r\n', 'd\r\re\n\r\n', '\n\n', 'f\n\r']],
    [false, ['a\r\n', '\n', 'b\rc']],
  ];
  for (const [areEvents, expected] of cases) {
    const bytes = Buffer.from(expected.join(''));
    for (let size = 1; size <= bytes.length; size += 1) {
      const units = new Units(areEvents ? 'events' : 'lines');
      for (let start = 0; start < bytes.length; start += size) units.add(bytes.subarray(start, start + size));
      units.completeUnit();
      assert.deepEqual(expected.map(() => Buffer.from(units.take()).toString()), expected);
      assert.equal(units.take(), undefined);
    }
  }
});

test('each read returns one event or line', async () => {
  const reads = await atEveryPace(async ({ shared }) => {
    const reads = [];
    for (const name of ['a', 'lines']) {
      const response = await fetch(`https://api.test/${name}`);
      reads.push(response.url);
      for await (const unit of response.body) reads.push(shared.text(unit));
    }
    return reads;
  });
  assert.deepEqual(reads, ['https://api.test/a', ...STREAMS.a, 'https://api.test/lines', ...STREAMS.lines]);
});

test('a unit arrives before the stream ends, and cancelling closes the connection', { timeout: TIMEOUT_MS }, async () => {
  const closed = once(signals, 'close');
  const unit = await command('live', async ({ shared }) => {
    for await (const unit of (await fetch('https://api.test/a/open')).body) return shared.text(unit);
  });
  assert.equal(unit, STREAMS.a[0]);
  await closed;
});

test("only a command's fetch accepts a stream, from generator 7 on, also with an edited URL", async () => {
  const url = `http://${sidecar.address}/v1/upstreams/replay/a`;
  const read = (_, url) => fetch(url).then((response) => response.text());
  const send = (fields, handler = read) => replica.run({ 'decree-hook': commandHeader(fields) }, handler, url);
  assert.equal(await send({ version: 7 }), STREAMS.a.join(''));
  const others = [
    await send({ version: 6 }),
    await send({ version: 7, position: 'load' }),
    await replica.read(read, url),
    await send({ version: 7 }, async (_, url) => {
      await (await fetch(url)).text();
      return (await require('undici').fetch(url)).text();
    }),
  ];
  assert.deepEqual(others, Array(4).fill('whole'));
});

test('two parallel streams take turns, and draw the same values', async () => {
  const log = await atEveryPace(async ({ shared }) => {
    const log = [];
    const read = async (name) => {
      for await (const unit of (await fetch(`https://api.test/${name}`)).body) log.push([shared.text(unit)[6], Math.random()]);
      log.push([name, Date.now()]);
    };
    await Promise.all([read('a'), read('b')]);
    return log;
  });
  assert.equal(log.map(([name]) => name).join(''), '14253ba');
});

test('a job between tokens keeps its place, also behind a reader that reads ahead', async () => {
  const log = await atEveryPace(async ({ shared }) => {
    let log = '';
    const note = new TransformStream({
      transform(text, controller) {
        log += '.';
        controller.enqueue(text);
      },
    }, undefined, { highWaterMark: 2 });
    for await (const text of (await fetch('https://api.test/a')).body.pipeThrough(new TextDecoderStream()).pipeThrough(note)) {
      for (let round = 0; round < 2; round += 1) await shared.job();
      log += text[6];
    }
    return log;
  });
  assert.equal(log.replaceAll('.', ''), '123');
  assert.ok(log.startsWith('..'), log);
});

test('a broken stream gives every unit before its error', async () => {
  const reads = await atEveryPace(async ({ shared }) => {
    const reads = [];
    for (const isPiped of [false, true]) {
      const { body } = await fetch('https://api.test/a/broken');
      // The connection breaks before the first read.
      await (await fetch('https://api.test/a/broken')).text().catch(String);
      try {
        for await (const unit of isPiped ? body.pipeThrough(new TextDecoderStream()) : body) {
          await shared.job();
          reads.push(shared.text(unit));
        }
      } catch (error) {
        reads.push(String(error));
      }
    }
    return reads;
  });
  assert.deepEqual(reads, Array(2).fill([...STREAMS.a, 'TypeError: terminated']).flat());
});

test('a broken stream differs from a whole one if the sidecar closes every connection', async () => {
  const endings = await atEveryPace(() => Promise.all(['whole', 'broken'].map(async (ending) => {
    const response = await fetch(`https://api.test/a/${ending}/close`);
    return response.text().catch(({ message, cause }) => [message, cause]);
  })));
  assert.deepEqual(endings, [STREAMS.a.join(''), ['terminated', { name: 'SocketError', code: 'UND_ERR_SOCKET' }]]);
});

test("a broken stream's error has no paths", async () => {
  const stacks = await atEveryPace(async () => {
    const response = await fetch('https://api.test/a/broken');
    return response.text().catch((error) => [error.stack, error.cause.stack]);
  });
  assert.deepEqual(stacks, ['TypeError: terminated', 'SocketError: other side closed']);
});

test('a reader that stops early holds back no later result', async () => {
  const results = await atEveryPace(async ({ shared }) => {
    const results = [];
    for (const stop of ['cancel', 'abort', 'leave']) {
      // The next read waits for ever, or it has its unit in some replicas.
      for (const reads of stop === 'leave' ? [1] : [3, 1]) {
        const controller = new AbortController();
        const reader = (await fetch('https://api.test/a/open', { signal: controller.signal })).body.getReader();
        for (let count = 0; count < reads; count += 1) await reader.read();
        const next = reader.read().then(({ done }) => done, ({ name }) => name);
        if (stop === 'cancel') await reader.cancel();
        if (stop === 'abort') controller.abort();
        await shared.job();
        results.push(await next);
      }
    }
    return results;
  });
  assert.deepEqual(results, [true, true, 'AbortError', 'AbortError', false]);
});

test('a handler lasts while it waits for a unit, although nothing awaits its reader', { timeout: TIMEOUT_MS }, async () => {
  const running = async () => {
    const { headers } = await replica.send({ path: '/.decree/hook', headers: { 'decree-hook': `${TOKEN} probe` } });
    return headers['decree-hook-running'];
  };
  await command('replay', async () => void (await fetch('https://api.test/a/held')).text(), ' - label key 0');
  // Longer than a handler waits for the body of any other response.
  await sleep(1_200);
  assert.equal(await running(), 'label');
  signals.emit('release');
  while (await running()) await sleep(5);
});

test('the OpenAI client gives equal results for a whole, an abandoned and a broken stream', async () => {
  const log = await atEveryPace(async ({ shared }) => {
    const log = [];
    await Promise.all(['whole', 'open', 'broken'].map(async (ending) => {
      const client = new (require('openai').OpenAI)({ baseURL: `https://api.test/openai/${ending}`, apiKey: 'unused' });
      try {
        for await (const chunk of await client.chat.completions.create({ model: 'm', messages: [], stream: true })) {
          log.push([ending, chunk.choices[0].delta.content, crypto.randomUUID()]);
          if (ending === 'open') break;
          await shared.job();
        }
      } catch (error) {
        log.push([ending, `!${error.message}`]);
      }
    }));
    return log;
  });
  const text = (ending) => log.filter(([name]) => name === ending).map(([, text]) => text).join('');
  assert.deepEqual(['whole', 'open', 'broken'].map(text), ['abc', 'a', 'abc!terminated']);
});

test('the Vercel AI SDK gives equal results for two streams with a tool', async () => {
  const log = await atEveryPace(async ({ shared }) => {
    const { createGateway, jsonSchema, streamText } = require('ai');
    const log = [];
    const execute = async () => [await (await fetch('https://api.test/b')).text(), Math.random()];
    await Promise.all(['whole', 'broken'].map(async (ending) => {
      const model = createGateway({ baseURL: `https://api.test/vercel/${ending}`, apiKey: 'unused' })('m');
      const { fullStream } = streamText({ model, prompt: 'p', tools: { look: { inputSchema: jsonSchema({}), execute } } });
      try {
        for await (const { type, text, output } of fullStream) {
          log.push([ending, text ?? (type === 'finish' ? '.' : ''), type, output]);
          if (ending === 'whole') await shared.job();
        }
      } catch {
        log.push([ending, '!']);
      }
    }));
    return log;
  });
  const text = (ending) => log.filter(([name]) => name === ending).map(([, text]) => text).join('');
  assert.deepEqual(['whole', 'broken'].map(text), ['abc.', 'abc!']);
  assert.equal(log.find(([ending, , type]) => ending === 'whole' && type === 'tool-result')[3][0], STREAMS.b.join(''));
});
