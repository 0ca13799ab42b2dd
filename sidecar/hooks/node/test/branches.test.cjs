// Parallel work has its own values in generator 2. A change that fails a vector breaks the replay of existing logs.
'use strict';

const assert = require('node:assert/strict');
const { createHash } = require('node:crypto');
const { after, before, test } = require('node:test');
const { Generator } = require('../src/generator.cjs');
const { ENTROPY, LOG_TIME, Replica, UUIDS, commandHeader } = require('./support/replica.cjs');

let replica;
before(async () => (replica = await Replica.start()));
after(() => replica.stop());

/** The first UUID of a nested branch. */
function expected(...names) {
  const derive = (seed, name) => createHash('shake256', { outputLength: 64 }).update(seed).update(`branch/${name}`).digest();
  return new Generator(names.reduce((seed, name) => derive(seed, name).subarray(0, 32), Buffer.from(ENTROPY, 'hex'))).uuid4();
}

/** Starts two tools, of which `first` draws first. */
function race(_, source, first) {
  let release;
  const turn = new Promise((resolve) => (release = resolve));
  return eval(source)(async (index) => {
    await (index === first ? undefined : turn);
    release();
    return crypto.randomUUID();
  });
}

async function streamTools(tool) {
  const { jsonSchema, simulateReadableStream, streamText } = require('ai');
  const chunks = [
    ...[0, 1].map((index) => ({ type: 'tool-call', toolCallId: `c${index}`, toolName: 'book', input: `{"index":${index}}` })),
    { type: 'finish', finishReason: { unified: 'tool-calls' }, usage: { inputTokens: {}, outputTokens: {} } },
  ];
  const model = { specificationVersion: 'v3', doStream: async () => ({ stream: simulateReadableStream({ chunks }) }) };
  const tools = { book: { inputSchema: jsonSchema({}), execute: ({ index }) => tool(index) } };
  const results = await streamText({ model, tools, prompt: 'go' }).toolResults;
  return results.sort((one, other) => one.input.index - other.input.index).map(({ output }) => output);
}

async function graphNodes(tool) {
  const { Annotation, START, StateGraph } = require('@langchain/langgraph');
  const graph = new StateGraph(Annotation.Root({ 0: Annotation, 1: Annotation }));
  for (const index of [0, 1]) {
    graph.addNode(`n${index}`, async () => ({ [index]: await tool(index) })).addEdge(START, `n${index}`);
  }
  return Object.values(await graph.compile().invoke({}));
}

for (const [name, start, paths] of [
  ['map', (tool) => Promise.all([0, 1].map(tool)), [[0], [1]]],
  ['map with a plain callback', (tool) => Promise.all([0, 1].map((index) => tool(index))), [[], [1]]],
  ['flatMap', (tool) => Promise.all([0, 1].flatMap(tool)), [[0], [1]]],
  ['Array.from', (tool) => Promise.all(Array.from([0, 1], tool)), [[0], [1]]],
  ['nested maps', (tool) => Promise.all([0, 1].map(async (index) => [index].map(tool)[0])), [[0, 0], [1, 0]]],
  ['a map after other work', (tool) => [0, 1].map(async () => {}) && Promise.all([0, 1].map(tool)), [[0], [1]]],
  ["the Vercel AI SDK's stream", streamTools, [['tool/c0'], ['tool/c1']]],
  ["LangGraph's nodes", graphNodes, [['node/__pregel_pull,n0'], ['node/__pregel_pull,n1']]],
]) {
  test(`tools that start from ${name} match the vectors in either order`, async () => {
    for (const first of [0, 1]) {
      assert.deepEqual(await replica.command(race, `(${start})`, first), paths.map((path) => expected(...path)));
    }
    assert.deepEqual(await replica.run({ 'decree-hook': commandHeader({ version: 1 }) }, race, `(${start})`, 0), UUIDS);
  });
}

test("LangGraph's and LangChain's ordered IDs do not depend on reads", async () => {
  const generate = () => {
    const { emptyCheckpoint } = require('@langchain/langgraph');
    return [emptyCheckpoint().id, emptyCheckpoint().id, require('@langchain/core/utils/uuid').v7()];
  };
  const ids = await replica.command(generate);
  assert.deepEqual(ids.slice(0, 2), ['1ee833b0-4afc-6000-8000-000001c00000', '1ee833b0-4afc-6000-8000-000001c00001']);
  await replica.read(generate);
  assert.deepEqual(await replica.command(generate), ids);
});

test('a synchronous map has no branches', async () => {
  assert.deepEqual(await replica.command(() => [0, 1].map(() => crypto.randomUUID())), UUIDS);
});

test('successive fan-outs repeat no value, and share the clock', async () => {
  const [ids, time] = await replica.command(async () => {
    const { setTimeout } = require('node:timers/promises');
    const round = () => Promise.all([0, 1].map(async () => setTimeout(5, crypto.randomUUID())));
    return [[...await round(), ...await round()], Date.now()];
  });
  assert.deepEqual([new Set(ids).size, time], [4, LOG_TIME + 10]);
});
