// A test application. A request's body holds the source of its handler, so each test shows the code that it checks.
'use strict';

const http = require('node:http');

/** Handlers keep state here between requests. */
const shared = { startupFloats: [Math.random(), Math.random()], startupUuid: crypto.randomUUID(), startupTime: Date.now() };

function handle(request, response) {
  const chunks = [];
  request.on('data', (chunk) => chunks.push(chunk));
  request.on('end', async () => {
    try {
      const [source, args] = JSON.parse(Buffer.concat(chunks));
      const result = await eval(`(${source})`)({ request, response, shared }, ...args);
      response.end(JSON.stringify(result ?? null));
    } catch (error) {
      response.writeHead(500).end(error.stack);
    }
  });
}

const server = http.createServer(handle);
server.on('checkContinue', (request, response) => {
  shared.continueTime = Date.now();
  response.writeContinue();
  server.emit('request', request, response);
});
server.on('upgrade', (request, socket) => {
  socket.end(`HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n${JSON.stringify(request.rawHeaders)}`);
});
server.listen(0, '127.0.0.1', () => process.send(server.address().port));
process.on('disconnect', () => process.exit());
