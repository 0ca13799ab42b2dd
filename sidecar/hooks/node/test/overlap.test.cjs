// Commands of generator 3 get the values of serial delivery, however they overlap.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { LOG_TIME, UUIDS, commandHeader, startReplica } = require('./support/replica.cjs');
const { startSidecar } = require('./support/sidecar.cjs');

/** A handler that defines `shared.observe`, and `shared.meet`, which releases `count` commands, the latest first. */
function prepare({ shared }) {
  const libraries = ['uuid8', 'uuid9', 'uuid10', 'uuid11'].map(require);
  const generators = [Date.now, Math.random, require('node:crypto').randomUUIDv7, require('nanoid3').nanoid]
    .concat(libraries.flatMap(({ v1, v4, v6, v7 }) => [v1, v4, v6, v7]));
  shared.observe = () => generators.map((generate) => generate?.());
  const waiting = [];
  shared.meet = (position, count) => new Promise((resolve) => {
    if (waiting.push({ position, resolve }) < count) return;
    for (const command of waiting.splice(0).sort((one, other) => other.position - one.position)) command.resolve();
  });
}

/**
 * Delivers six commands to one replica serially, and to another three at a time. Returns their equal results.
 *
 * @param {import('node:test').TestContext} t
 * @param {(shared: any, position: number, url?: string) => unknown} handler
 * @param {string} [url]
 */
async function assertSerialValues(t, handler, url) {
  const run = async ({ shared }, source, position, count, target) => {
    const before = shared.observe();
    await shared.meet(position, count);
    return { before, result: await eval(source)(shared, position, target), after: shared.observe() };
  };
  const deliver = async (version, groups) => {
    const [replica, results] = [await startReplica(t), []];
    await replica.read(prepare);
    for (const group of groups) {
      results.push(...await Promise.all(group.map((position) => {
        // Position 1 has an earlier log time, and all others have the same.
        const fields = { version, position, time: LOG_TIME + Math.min(position, 2), entropy: String(position).repeat(64) };
        return replica.run({ 'decree-hook': commandHeader(fields) }, run, `(${handler})`, position, group.length, url);
      })));
    }
    return results;
  };
  const expected = await deliver(2, [[1], [2], [3], [4], [5], [6]]);
  assert.deepEqual(await deliver(3, [[1, 2, 3], [4, 5, 6]]), expected);
  return expected.map(({ result }) => result);
}

test('timers and a shared limiter leave each command its clock and its ordered UUIDs', async (t) => {
  await assertSerialValues(t, (shared, position) => (shared.limit ??= require('p-limit')(1))(async () => {
    await new Promise((resolve) => setTimeout(resolve, position));
    return shared.observe();
  }));
});

test("LangGraph's checkpoint IDs are equal, and increase within each conversation", async (t) => {
  const histories = await assertSerialValues(t, async (shared, position) => {
    const { MemorySaver, MessagesAnnotation, START, StateGraph } = require('@langchain/langgraph');
    shared.agent ??= new StateGraph(MessagesAnnotation).addNode('answer', () => ({ messages: [String(shared.observe())] }))
      .addEdge(START, 'answer').compile({ checkpointer: new MemorySaver() });
    const config = { configurable: { thread_id: String(position % 3) } };
    await shared.agent.invoke({ messages: ['question'] }, config);
    return require('node:stream').Readable.from(shared.agent.getStateHistory(config)).toArray();
  });
  // The saver sorts a history by ID.
  for (const history of histories.slice(3)) assert.deepEqual(history.map(({ metadata }) => metadata.step), [4, 3, 2, 1, 0, -1]);
});

const CLIENTS = {
  'the OpenAI client': async (shared, position, baseURL) => {
    shared.client ??= new (require('openai').OpenAI)({ baseURL, apiKey: 'unused' });
    const seen = [];
    for await (const chunk of await shared.client.post(`/${position}`, { body: { stream: true }, stream: true })) {
      seen.push(chunk, shared.observe());
    }
    return seen;
  },
  'one connection of node:http': (shared, position, url) => new Promise((resolve) => {
    const { Agent, request } = require('node:http');
    const agent = (shared.agent ??= new Agent({ keepAlive: true, maxSockets: 1 }));
    request(`${url}/${position}`, { agent, method: 'POST' }, (response) => {
      response.resume().on('end', () => resolve(shared.observe()));
    }).end('"stream":true');
  }),
  'one connection of an undici pool': async (shared, position, url) => {
    const { origin, pathname } = new URL(`${url}/${position}`);
    shared.pool ??= new (require('undici').Pool)(origin, { connections: 1 });
    const { body } = await shared.pool.request({ path: pathname, method: 'POST', body: '"stream":true' });
    return new Promise((resolve) => body.resume().on('end', () => resolve(shared.observe())));
  },
  'an undici client': async (shared, position, url) => {
    const { origin, pathname } = new URL(`${url}/${position}`);
    shared.client ??= new (require('undici').Client)(origin);
    const { body } = await shared.client.request({ path: pathname, method: 'POST', body: '"stream":true' });
    return new Promise((resolve) => body.resume().on('end', () => resolve(shared.observe())));
  },
};

for (const [name, call] of Object.entries(CLIENTS)) {
  test(`commands that share ${name} keep their marks and values`, async (t) => {
    const { origin, calls } = await startSidecar(t);
    await assertSerialValues(t, call, `${origin}/v1/upstreams/llm`);
    assert.deepEqual(calls.map(({ mark }) => mark), calls.map(({ url }) => url.at(-1)));
  });
}

test('a module that a later command loaded does not draw from the command that evaluates it', async (t) => {
  const replica = await startReplica(t);
  const command = (position, handler) => replica.run({ 'decree-hook': commandHeader({ version: 3, position }) }, handler);
  await replica.read(prepare);
  const first = command(1, async ({ shared }) => {
    await shared.meet(1, 2);
    await shared.meet(1, 2);
    return (await import('./draws-on-load.mjs')).draw();
  });
  await replica.read(({ shared }) => shared.meet(0, 2));
  await command(2, async ({ shared }) => {
    const url = require('node:url').pathToFileURL(require.resolve('./draws-on-load.mjs'));
    // The missing export stops this import between loading and evaluation.
    await require('node:assert').rejects(import(`data:text/javascript,import { missing } from "${url}"`), SyntaxError);
    await shared.meet(2, 2);
  });
  assert.equal(await first, UUIDS[0]);
});
