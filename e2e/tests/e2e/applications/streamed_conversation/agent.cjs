// An assistant that knows nothing of Decree. In each turn, its model plans a refund, a tool pays it, and the model answers.
'use strict';

const { randomUUID } = require('node:crypto');
const { createServer } = require('node:http');
const { hostname } = require('node:os');
const { json, text } = require('node:stream/consumers');

/**
 * @typedef {{ id: string, text: string }} Token
 * @typedef {{ question: string, time: number, receipt: string, tokens: Token[], isComplete: boolean }} Turn
 */

/** @type {Record<string, Turn[]>} */
let conversations = {};
/** The questions whose answers have begun. Only the test reads it, and it is not part of the state. */
const answering = new Set();

/**
 * @param {string} path
 * @param {object} body
 */
async function call(path, body) {
  const headers = { 'x-caller': process.env.DECREE_AGENT ?? hostname() };
  const response = await fetch(process.env.SERVICES_URL + path, { method: 'POST', headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
  return response;
}

/**
 * Yields the data of each event in the model's response.
 * @param {object} prompt
 */
async function* complete(prompt) {
  const response = await call('/model/complete', prompt);
  let pending = '';
  for await (const chunk of response.body ?? []) {
    const events = (pending + Buffer.from(chunk).toString()).split('\n\n');
    pending = events.pop() ?? '';
    for (const event of events) yield event.slice('data: '.length);
  }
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
  const receipt = await (await call('/tools/refund', { step: 'tool', question, plan })).text();
  const tokens = [];
  let isComplete = true;
  try {
    for await (const word of complete({ step: 'answer', question, history, receipt })) {
      const token = { id: randomUUID(), text: word };
      tokens.push(token);
      answering.add(question);
      onToken(token);
    }
  } catch (error) {
    console.error(`the answer to ${question} broke off: ${error}`);
    isComplete = false;
  }
  return { question, time: Date.now(), receipt, tokens, isComplete };
}

/** @param {object} data */
const toEvent = (data) => `data: ${JSON.stringify(data)}\n\n`;

createServer(async (request, response) => {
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
    response.end(await (await fetch(await text(request))).text());
  } else if (route === 'restore') {
    conversations = /** @type {Record<string, Turn[]>} */ (await json(request));
    response.end();
  } else {
    response.end(JSON.stringify(route === 'answering' ? answering.has(name) : conversations));
  }
}).listen(Number(process.env.PORT), '127.0.0.1');
