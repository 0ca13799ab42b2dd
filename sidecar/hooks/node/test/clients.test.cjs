'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { LOG_TIME, startReplica } = require('./support/replica.cjs');
const { startSidecar } = require('./support/sidecar.cjs');

async function consult({ shared }, [origin, library]) {
  const { OpenAI, toFile } = require(library);
  const client = (shared.client ??= new OpenAI({ baseURL: `${origin}/v1/upstreams/llm`, apiKey: 'unused' }));
  const observe = () => [Date.now(), Math.random(), crypto.randomUUID(), require('node:crypto').randomInt(1e9)];
  const prompt = () => ({ model: 'm', messages: [{ role: 'user', content: String(observe()) }] });
  await client.chat.completions.create(prompt());
  let text = '';
  for await (const chunk of await client.chat.completions.create({ ...prompt(), stream: true })) {
    text += chunk.choices[0].delta.content;
  }
  await client.files.create({ purpose: 'batch', file: await toFile(Buffer.from(String(observe())), 'a.txt') });
  await client.embeddings.create({ model: 'm', input: 'retried', encoding_format: 'float' });
  return [text, ...observe()];
}

for (const library of ['openai', 'openai7']) {
  test(`${library} behaves equally in a new replica with slow calls and in a used one with fast calls`, async (t) => {
    const [fresh, slow] = [await startReplica(t), await startSidecar(t, { slow: true })];
    const [used, fast] = [await startReplica(t), await startSidecar(t)];
    await used.read(consult, [fast.origin, library]);
    assert.deepEqual(fast.marks(), Array(5).fill('none'));

    const result = await fresh.command(consult, [slow.origin, library]);
    assert.deepEqual(await used.command(consult, [fast.origin, library]), result);
    assert.deepEqual(fast.calls, slow.calls);
    assert.deepEqual(slow.marks(), Array(5).fill('7'));
    assert.equal(result[0], 'abc');
    assert.ok(result[1] >= LOG_TIME + 375 && result[1] <= LOG_TIME + 500, 'only the backoff advances the clock');
  });
}

test('connections that expire during a command leave its clock', async (t) => {
  const [replica, { origin }] = [await startReplica(t), await startSidecar(t)];
  const time = await replica.command(async (_, url) => {
    const { Agent, request } = require('undici');
    const dispatcher = new Agent({ keepAliveMaxTimeout: 5 });
    for (let round = 0; round < 5; round += 1) {
      const closed = new Promise((resolve) => dispatcher.once('disconnect', resolve));
      await (await request(url, { dispatcher })).body.text();
      await closed;
    }
    return Date.now();
  }, `${origin}/v1/upstreams/llm`);
  assert.equal(time, LOG_TIME);
});

test('timeout signals that expire after their calls leave the clock', async (t) => {
  const replica = await startReplica(t);
  const time = await replica.command(async () => {
    for (let round = 0; round < 5; round += 1) await require('node:events').once(AbortSignal.timeout(1), 'abort');
    return Date.now();
  });
  assert.equal(time, LOG_TIME);
});

test("the clients' timeouts expire during a command", async (t) => {
  const [replica, { origin }] = [await startReplica(t), await startSidecar(t)];
  const errors = await replica.command((_, baseURL) => {
    const { OpenAI } = require('openai');
    const url = `${baseURL}/hang`;
    return Promise.all([
      new OpenAI({ baseURL, apiKey: 'unused', timeout: 20, maxRetries: 0 }).get('/hang').catch((error) => error.constructor.name),
      fetch(url, { signal: AbortSignal.timeout(20) }).catch((error) => error.name),
      require('undici').request(url, { headersTimeout: 20 }).catch((error) => error.code),
      require('axios').get(url, { timeout: 20 }).catch((error) => error.code),
    ]);
  }, `${origin}/v1/upstreams/llm`);
  assert.deepEqual(errors, ['APIConnectionTimeoutError', 'TimeoutError', 'UND_ERR_HEADERS_TIMEOUT', 'ECONNABORTED']);
});
