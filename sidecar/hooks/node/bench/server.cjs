// An Express application for the benchmark. It reports its CPU time over IPC.
'use strict';

const express = require('express');
const { nanoid } = require('nanoid3');
const { v4: uuid } = require('uuid11');

const notes = new Map();
const app = express();
app.use(express.json());
app.post('/notes/:key', async (request, response) => {
  const note = { ...request.body, id: uuid(), slug: nanoid(), createdAt: new Date() };
  await notes.set(request.params.key, note);
  response.status(201).json(note);
});
app.get('/notes/:key', async (request, response) => {
  response.json({ note: await notes.get(request.params.key), servedAt: Date.now() });
});

const server = app.listen(0, '127.0.0.1', () => process.send(server.address().port));
process.on('message', () => process.send(process.cpuUsage()));
process.on('disconnect', () => process.exit());
