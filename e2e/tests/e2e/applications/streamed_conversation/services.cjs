// A model and an MCP server that answer at random, and list their calls. The arguments are the host and the port.
'use strict';

const { randomInt, randomUUID } = require('node:crypto');
const { createServer } = require('node:http');
const { json } = require('node:stream/consumers');
const { setTimeout: sleep } = require('node:timers/promises');

const { Server } = require('@modelcontextprotocol/sdk/server/index.js');
const { StreamableHTTPServerTransport } = require('@modelcontextprotocol/sdk/server/streamableHttp.js');
const { CallToolRequestSchema, ListToolsRequestSchema } = require('@modelcontextprotocol/sdk/types.js');

const TOKENS = 5;
const TOOLS = ['refund', 'email'];

/** @type {{ step: string, question: string, caller: unknown, sent: string[] }[]} */
const calls = [];
/**
 * Lets a held answer continue. The first answer to a question that begins with `held` pauses after one token.
 * @type {Map<string, (value?: unknown) => void>}
 */
const releases = new Map();
/**
 * Lets the first tool of a question continue. It waits for the second, so a turn ends only if they run in parallel.
 * @type {Map<string, (value?: unknown) => void>}
 */
const waitingTools = new Map();

/**
 * @typedef {{ owner: unknown, callers: unknown[], listings: number, isListening: boolean }} Session
 * @type {Map<unknown, { transport: StreamableHTTPServerTransport, session: Session }>}
 */
const sessions = new Map();

/**
 * @param {string} name
 * @param {string} question
 * @param {unknown} caller
 */
async function runTool(name, question, caller) {
  const receipt = `${name} ${randomUUID()}`;
  calls.push({ step: 'tool', question, caller, sent: [receipt] });
  const releaseOther = waitingTools.get(question);
  if (releaseOther) releaseOther();
  else await new Promise((resolve) => waitingTools.set(question, resolve));
  await sleep(randomInt(20));
  return { content: [{ type: 'text', text: receipt }] };
}

/** @param {unknown} owner */
async function openSession(owner) {
  const id = randomUUID();
  const transport = new StreamableHTTPServerTransport({ sessionIdGenerator: () => id });
  const session = { owner, callers: [], listings: 0, isListening: false };
  const mcp = new Server({ name: 'shop', version: '1.0.0' }, { capabilities: { tools: {} } });
  mcp.setRequestHandler(ListToolsRequestSchema, () => {
    session.listings += 1;
    return { tools: TOOLS.map((name) => ({ name, inputSchema: { type: 'object' } })) };
  });
  mcp.setRequestHandler(CallToolRequestSchema, ({ params }) => runTool(params.name, params.arguments.question, owner));
  await mcp.connect(transport);
  sessions.set(id, { transport, session });
  return { transport, session };
}

/** @type {import('node:http').RequestListener} */
async function serveMcp(request, response) {
  const { 'mcp-session-id': id, 'x-caller': caller } = request.headers;
  const found = id === undefined ? await openSession(caller) : sessions.get(id);
  if (!found) {
    response.writeHead(404).end();
    return;
  }
  const { transport, session } = found;
  if (!session.callers.includes(caller)) session.callers.push(caller);
  if (request.method === 'GET') {
    session.isListening = true;
    response.on('close', () => (session.isListening = false));
  }
  await transport.handleRequest(request, response);
}

const server = createServer(async (request, response) => {
  const [, route, name] = String(request.url).split('/');
  if (route === 'mcp') {
    await serveMcp(request, response);
    return;
  }
  if (route === 'sessions') {
    response.end(JSON.stringify([...sessions.values()].map(({ session }) => session)));
    return;
  }
  if (request.method === 'GET') {
    if (route === 'release') releases.get(name)?.();
    if (route === 'notice') calls.push({ step: 'notice', question: name, caller: null, sent: [] });
    response.end(JSON.stringify(route === 'calls' ? calls : null));
    return;
  }
  const { step, question } = /** @type {{ step: string, question: string }} */ (await json(request));
  const sent = [randomUUID()];
  calls.push({ step, question, caller: request.headers['x-caller'], sent });
  response.writeHead(200, { 'content-type': 'text/event-stream' }).write(`data: ${sent[0]}\n\n`);
  if (step === 'answer' && question.startsWith('held') && !releases.has(question)) {
    await new Promise((resolve) => releases.set(question, resolve));
  }
  while (sent.length < TOKENS) {
    await sleep(30);
    sent.push(randomUUID());
    response.write(`data: ${sent.at(-1)}\n\n`);
  }
  response.end();
});

// A call on a connection that is just being closed would fail.
server.keepAliveTimeout = 0;
const [host, port] = process.argv.slice(-2);
server.listen(Number(port), host, () => console.log(JSON.stringify(server.address())));
