// Responds with 202, and then asks its model after each of the request's delays.
'use strict';

const { existsSync } = require('node:fs');
const { createServer } = require('node:http');
const { json } = require('node:stream/consumers');
const { setTimeout: sleep } = require('node:timers/promises');

const MODEL = `http://${process.env.DECREE_API}/v1/upstreams/llm/`;
/** @type {Record<string, string[]>} */
const jobs = {};

process.on('unhandledRejection', console.error);

createServer(async (request, response) => {
  if (request.method === 'GET') {
    response.end(JSON.stringify(jobs));
    return;
  }
  if (request.url === '/jobs/a/read') {
    const url = String(await json(request));
    response.writeHead(202).end();
    const { status } = await fetch(url);
    (jobs.a ??= []).push(String(status));
    return;
  }
  const name = String(request.url).split('/')[2];
  const delays = /** @type {number[]} */ (await json(request));
  if (name === 'timer') setTimeout(() => {}, 600);
  response.statusCode = 202;
  response.end();
  if (existsSync(`broken-${process.pid}`)) throw new Error('the test has broken this copy');
  for (const [number, delay] of delays.entries()) {
    await sleep(delay * 1000);
    const answer = await (await fetch(MODEL, { method: 'POST', body: `${name}-${number}` })).text();
    (jobs[name] ??= []).push(answer);
  }
}).listen(Number(process.env.PORT), '127.0.0.1');
