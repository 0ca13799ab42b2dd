// An assistant that knows nothing of Decree. In each turn, its model plans a refund, two MCP tools run in parallel, and the
// model answers.
'use strict';

const { randomUUID } = require('node:crypto');
const { createServer } = require('node:http');
const { connect } = require('node:net');
const { hostname } = require('node:os');
const { json, text } = require('node:stream/consumers');

const { Client } = require('@modelcontextprotocol/sdk/client/index.js');
const { StreamableHTTPClientTransport } = require('@modelcontextprotocol/sdk/client/streamableHttp.js');

/**
 * @typedef {{ id: string, text: string }} Token
 * @typedef {{ question: string, time: number, receipts: string[], tokens: Token[], isComplete: boolean }} Turn
 */

/** @type {Record<string, Turn[]>} */
let conversations = {};
/** The questions whose answers have begun. Only the test reads it, and it is not part of the state. */
const answering = new Set();

const headers = { 'x-caller': process.env.DECREE_AGENT ?? hostname() };
/** It connects at start-up, so each process has its own session, its own request IDs and its own idle GET stream. */
const mcp = new Client({ name: 'assistant', version: '1.0.0' });

/**
 * Yields the data of each event in the model's response.
 * @param {object} prompt
 */
async function* complete(prompt) {
  const body = JSON.stringify(prompt);
  const response = await fetch(`${process.env.SERVICES_URL}/model/complete`, { method: 'POST', headers, body });
  if (!response.ok) throw new Error(`the model: ${response.status} ${await response.text()}`);
  let pending = '';
  for await (const chunk of response.body ?? []) {
    const events = (pending + Buffer.from(chunk).toString()).split('\n\n');
    pending = events.pop() ?? '';
    for (const event of events) yield event.slice('data: '.length);
  }
}

/**
 * Returns the tools' receipts in the order of their arrival.
 * @param {string} question
 * @param {string[]} plan
 */
async function runTools(question, plan) {
  /** @type {string[]} */
  const receipts = [];
  const run = async (/** @type {string} */ name) => {
    const result = await mcp.callTool({ name, arguments: { question, plan } });
    receipts.push(result.content[0].text);
  };
  await Promise.all([run('refund'), run('email')]);
  return receipts;
}

/**
 * Sends a notice over a plain socket, which no hook can record.
 * @param {string} address
 * @param {string} question
 */
async function notify(address, question) {
  const [host, port] = address.split(':');
  const socket = connect(Number(port), host);
  socket.write(`GET /notice/${question} HTTP/1.0\r\n\r\n`);
  await text(socket);
}

/**
 * If the model's stream breaks, the turn keeps the tokens so far.
 * @param {Turn[]} history
 * @param {string} question
 * @param {(token: Token) => void} onToken
 * @returns {Promise<Turn>}
 */
async function takeTurn(history, question, onToken) {
  const plan = [];
  for await (const word of complete({ step: 'plan', question, history })) plan.push(word);
  const receipts = await runTools(question, plan);
  const tokens = [];
  let isComplete = true;
  try {
    for await (const word of complete({ step: 'answer', question, history, receipts })) {
      const token = { id: randomUUID(), text: word };
      tokens.push(token);
      answering.add(question);
      onToken(token);
    }
  } catch (error) {
    console.error(`the answer to ${question} broke off: ${error}`);
    isComplete = false;
  }
  return { question, time: Date.now(), receipts, tokens, isComplete };
}

/** @param {object} data */
const toEvent = (data) => `data: ${JSON.stringify(data)}\n\n`;

const server = createServer(async (request, response) => {
  const [, route, name] = String(request.url).split('/');
  if (route === 'stream') {
    const question = await text(request);
    response.setHeader('content-type', 'text/event-stream');
    const turn = await takeTurn(conversations[name] ?? [], question, (token) => response.write(toEvent(token)));
    (conversations[name] ??= []).push(turn);
    response.end(toEvent(turn));
  } else if (route === 'whole') {
    const turn = await takeTurn(conversations[name] ?? [], await text(request), () => {});
    if (turn.isComplete) (conversations[name] ??= []).push(turn);
    response.writeHead(turn.isComplete ? 200 : 503).end(toEvent(turn));
  } else if (route === 'notify') {
    const [address, question] = (await text(request)).split(' ');
    await notify(address, question).then(
      () => response.end('sent'),
      (error) => response.writeHead(503).end(error.message),
    );
  } else if (route === 'tools') {
    const { tools } = await mcp.listTools();
    response.end(JSON.stringify(tools.map((tool) => tool.name)));
  } else if (route === 'restore') {
    conversations = /** @type {Record<string, Turn[]>} */ (await json(request));
    response.end();
  } else {
    response.end(JSON.stringify(route === 'answering' ? answering.has(name) : conversations));
  }
});

const transport = new StreamableHTTPClientTransport(new URL(`${process.env.SERVICES_URL}/mcp`), { requestInit: { headers } });
mcp.connect(transport).then(() => server.listen(Number(process.env.PORT), '127.0.0.1'));
