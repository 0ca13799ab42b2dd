// Counts orders behind express-rate-limit, which allows each client two. With an argument, it only limits and forwards.
'use strict';

const express = require('express');
const { rateLimit } = require('express-rate-limit');

const [target] = process.argv.slice(2);
const app = express();
const limiter = rateLimit({ windowMs: 3_600_000, limit: 2, keyGenerator: (request) => request.get('x-client') });
let orders = 0;

app.get('/orders', (_, response) => response.json(orders));
app.post('/load', express.json({ strict: false }), (request, response) => {
  orders = request.body;
  response.end();
});
if (!process.env.UNLIMITED) app.post('/orders', limiter);
app.post('/orders', async (_, response) => {
  if (target === undefined) return response.json(++orders);
  const forwarded = await fetch(`${target}/orders`, { method: 'POST' });
  response.status(forwarded.status).json(await forwarded.json());
});
const server = app.listen(process.env.PORT ?? 0, '127.0.0.1', () => console.log(server.address().port));
