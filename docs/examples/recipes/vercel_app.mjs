// An agent of the Vercel AI SDK that keeps each conversation's messages.
import process from 'node:process';

import { openai } from '@ai-sdk/openai';
import {
  createUIMessageStream,
  generateId,
  generateText,
  pipeUIMessageStreamToResponse,
  stepCountIs,
  streamText,
  tool,
} from 'ai';
import express from 'express';
import { z } from 'zod';

const book = tool({
  description: 'Book a trip to a city.',
  inputSchema: z.object({ city: z.string() }),
  execute: async ({ city }) => `booking ${generateId()} for ${city}`,
});
const agent = { model: openai('gpt-4o'), system: 'Be brief.', tools: { book }, stopWhen: stepCountIs(5) };
/** @type {Map<string, import('ai').ModelMessage[]>} */
let history = new Map();

express()
  .use(express.json({ limit: '256mb' }))
  .post('/chat/:name', async (request, response) => {
    const messages = (history.get(request.params.name) ?? []).concat({ role: 'user', content: request.body.message });
    const result = await generateText({ ...agent, messages });
    history.set(request.params.name, [...messages, ...result.response.messages]);
    response.json({ answer: result.text });
  })
  .post('/chat/:name/stream', async (request, response) => {
    const messages = (history.get(request.params.name) ?? []).concat({ role: 'user', content: request.body.message });
    const result = streamText({
      ...agent,
      messages,
      onFinish: (event) => void history.set(request.params.name, [...messages, ...event.response.messages]),
    });
    // If the model's stream breaks, `merge` sends an error event.
    const stream = createUIMessageStream({ execute: ({ writer }) => writer.merge(result.toUIMessageStream()) });
    await pipeUIMessageStreamToResponse({ response, stream });
  })
  // Decree has ended the running turn by the time it delivers this request.
  .post('/chat/:name/stop', (_, response) => response.sendStatus(204))
  .get('/state', (_, response) => response.json(Object.fromEntries(history)))
  .post('/restore', (request, response) => {
    history = new Map(Object.entries(request.body));
    response.end();
  })
  .listen(Number(process.env.PORT ?? 8000), '127.0.0.1');
