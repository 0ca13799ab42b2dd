// A model and a tool that answer at random, and list their calls. The arguments are the host and the port.
'use strict';

const { randomUUID } = require('node:crypto');
const { createServer } = require('node:http');
const { json } = require('node:stream/consumers');
const { setTimeout: sleep } = require('node:timers/promises');

const TOKENS = 5;

/** @type {{ step: string, question: string, caller: unknown, sent: string[] }[]} */
const calls = [];
/**
 * Lets a held answer continue. The first answer to a question that begins with `held` pauses after one token.
 * @type {Map<string, (value?: unknown) => void>}
 */
const releases = new Map();

const server = createServer(async (request, response) => {
  const [, route, name] = String(request.url).split('/');
  if (request.method === 'GET') {
    if (route === 'release') releases.get(name)?.();
    response.end(JSON.stringify(route === 'calls' ? calls : null));
    return;
  }
  const { step, question } = /** @type {{ step: string, question: string }} */ (await json(request));
  const sent = [randomUUID()];
  calls.push({ step, question, caller: request.headers['x-caller'], sent });
  if (route === 'tools') {
    response.end(sent[0]);
    return;
  }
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
