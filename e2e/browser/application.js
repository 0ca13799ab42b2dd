// The test application, which also plays its own model. Usage: node application.js [LIMIT]
//
// While the file $HOLD exists, it does not open its port, and its slow model does not finish.

import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const limit = Number(process.argv[2] ?? 100);
const state = { owner: 0 };

/**
 * @param {string} content
 * @param {string | null} [reason]
 */
function chunk(content, reason = null) {
  const choices = [{ index: 0, delta: { content }, finish_reason: reason }];
  return `data: ${JSON.stringify({ object: 'chat.completion.chunk', model: 'tiny', choices })}\n\n`;
}

const server = createServer(async (request, response) => {
  const body = await buffer(request);
  if (request.url === '/completions') {
    response.setHeader('content-type', 'text/event-stream');
    response.end(`${chunk('The payment ')}${chunk('looks genuine.', 'stop')}data: [DONE]\n\n`);
  } else if (request.url === '/slow/completions') {
    response.setHeader('content-type', 'text/event-stream');
    response.write(chunk('So far'));
    while (existsSync(process.env.HOLD ?? '')) await sleep(100);
    response.end(`${chunk(', so good.')}data: [DONE]\n\n`);
  } else if (request.url === '/ask' || request.url === '/slow/ask') {
    const url = `http://${process.env.DECREE_API}/v1/upstreams/model${request.url.replace('ask', 'completions')}`;
    const answer = await fetch(url, { method: 'POST', body: '{}' });
    response.end(JSON.stringify({ bytes: (await answer.text()).length }));
  } else if (request.url === '/abort') {
    response.setHeader('content-type', 'text/event-stream');
    response.write('data: 1\n\n', () => response.destroy());
  } else if (request.url === '/report') {
    // Its end differs between the copies.
    response.end(JSON.stringify({ lines: Array(12_000).fill('a line'), reference: process.pid }));
  } else if (request.url === '/remember') {
    state.owner = process.pid;
    response.end();
  } else if (request.url === '/state') {
    response.end(JSON.stringify(state));
  } else if (request.url === '/quote') {
    // This differs between the copies.
    response.end(JSON.stringify({ currency: 'EUR', quote: { limit, reference: process.pid } }));
  } else if (request.url === '/pay') {
    response.end(JSON.stringify({ approved: Number(String(body)) <= limit, currency: 'EUR' }));
  } else {
    response.end(Buffer.concat([body, Buffer.from(` ${limit}`)]));
  }
});

while (existsSync(process.env.HOLD ?? '')) await sleep(100);
server.listen(Number(process.env.PORT), '127.0.0.1');
