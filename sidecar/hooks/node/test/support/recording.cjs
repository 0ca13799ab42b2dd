// Starts a replica of generator 8, a mock of its sidecar, and a service that only direct calls reach.
'use strict';

const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { after, before, beforeEach } = require('node:test');
const { Replica, commandHeader, createHookDirectory, hookEnvironment } = require('./replica.cjs');
const { listen, resolveLocally } = require('./sidecar.cjs');

const REFUSED = /^Decree refused this command's connection to /;

class Recording {
  directory = createHookDirectory();
  /** The requests that the sidecar and the service have received. */
  routed = [];
  direct = [];
  /** A test may replace this. */
  respond;

  /** Registers the hooks that start and stop it. The replica loads the file `preload` before the hook. */
  static use(preload = undefined) {
    const recording = new Recording();
    before(() => recording.#start(preload));
    beforeEach(() => recording.#reset());
    after(() => [recording.replica, recording.sidecar, recording.service].forEach((server) => server.stop()));
    return recording;
  }

  async #start(preload) {
    const env = hookEnvironment(this.directory);
    if (preload !== undefined) env.NODE_OPTIONS = `--require "${preload}" ${env.NODE_OPTIONS}`;
    const serve = (requests, respond) => listen(http.createServer({ keepAliveTimeout: 0 }, async (request, response) => {
      const { method, url, headers } = request;
      requests.push({ method, url, headers, body: Buffer.concat(await request.toArray()).toString() });
      respond(request, response);
    }).on('upgrade', ({ url }, socket) => {
      requests.push({ url });
      socket.destroy();
    }));
    [this.replica, this.sidecar, this.service] = await Promise.all([
      Replica.start({ env }),
      serve(this.routed, (request, response) => this.respond(request, response)),
      serve(this.direct, (_, response) => response.end('service')),
    ]);
    await this.replica.read(resolveLocally);
  }

  #reset() {
    this.routed.length = 0;
    this.direct.length = 0;
    this.respond = (_, response) => response.end('sidecar');
    fs.writeFileSync(path.join(this.directory, 'blocked'), '');
  }

  /** `rules` follow the sidecar's address, and `conditions` the command's five fields. */
  headers({ rules = '', conditions = '', ...fields } = {}) {
    return {
      'decree-hook': `${commandHeader({ version: 8, ...fields })} ${conditions}`.trim(),
      'decree-hook-routes': `${this.sidecar.address} ${rules}`.trim(),
    };
  }

  command(handler, ...args) {
    return this.commandWith({}, handler, ...args);
  }

  commandWith(settings, handler, ...args) {
    return this.replica.run(this.headers(settings), handler, ...args);
  }

  read(handler, ...args) {
    return this.replica.read(handler, ...args);
  }

  /** Takes the routed requests, and returns one header of each. */
  takeHeaders(name) {
    return this.routed.splice(0).map(({ headers }) => headers[name]);
  }

  file(name) {
    const file = path.join(this.directory, name);
    return fs.existsSync(file) ? fs.readFileSync(file, 'latin1') : undefined;
  }
}

module.exports = { REFUSED, Recording };
