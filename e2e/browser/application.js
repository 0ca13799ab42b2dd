// The test application, which also plays its own model. Usage: node application.js [LIMIT]
//
// It does not open its port while the file $HOLD exists.

import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const limit = Number(process.argv[2] ?? 100);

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
  } else if (request.url === '/ask') {
    const answer = await fetch(`http://${process.env.DECREE_API}/v1/upstreams/model/completions`, { method: 'POST', body: '{}' });
    response.end(JSON.stringify({ bytes: (await answer.text()).length }));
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
