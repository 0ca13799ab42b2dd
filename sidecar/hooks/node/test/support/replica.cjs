// Plays the sidecar: writes the hook's directory, starts an application with the hook, and sends it requests.
'use strict';

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const os = require('node:os');
const path = require('node:path');

const TOKEN = '5a'.repeat(32);
const ENTROPY = Buffer.from(Array.from({ length: 32 }, (_, index) => index)).toString('hex');
const LOG_TIME = 1_700_000_000_000;
const GENERATOR = process.env.DECREE_TEST_GENERATOR ?? 2;
const TIMEOUT_MS = 60_000;
/** The runtime under test, which may be too old to run the tests themselves. */
const NODE = process.env.DECREE_TEST_NODE ?? process.execPath;

const directories = [];
process.once('exit', () => directories.forEach((directory) => fs.rmSync(directory, { recursive: true, force: true })));

/** Creates the directory that the sidecar would. Its path contains a space, and it is removed at exit. */
function createHookDirectory() {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'decree hook '));
  directories.push(directory);
  fs.cpSync(path.join(__dirname, '../../src'), path.join(directory, 'node'), { recursive: true });
  fs.mkdirSync(path.join(directory, 'status'));
  fs.writeFileSync(path.join(directory, 'token'), TOKEN);
  return directory;
}

function hookEnvironment(directory) {
  return { ...process.env, NODE_OPTIONS: `--require "${directory}/node/register.cjs"` };
}

function commandHeader({ token = TOKEN, version = GENERATOR, position = 7, time = LOG_TIME, entropy = ENTROPY } = {}) {
  return `${token} ${version} ${position} ${time} ${entropy}`;
}

let sharedDirectory;

class Replica {
  /** Starts a program that sends its port over IPC. With `capturesErrors`, `stopAndReadErrors` returns its standard error. */
  static async start({ program = path.join(__dirname, 'server.cjs'), flags = [], env = undefined, capturesErrors = false } = {}) {
    env ??= hookEnvironment((sharedDirectory ??= createHookDirectory()));
    const stdio = ['ignore', 'inherit', capturesErrors ? 'pipe' : 'inherit', 'ipc'];
    const child = spawn(NODE, ['--no-warnings', ...flags, program], { env, stdio });
    const [port] = await once(child, 'message', { signal: AbortSignal.timeout(TIMEOUT_MS) });
    return new Replica(child, port);
  }

  constructor(child, port) {
    this.child = child;
    this.port = port;
    this.agent = new http.Agent({ keepAlive: true });
  }

  /** Starts a request, on an idle keep-alive connection if there is one. */
  open(options) {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    return http.request({ host: '127.0.0.1', port: this.port, agent: this.agent, signal, ...options });
  }

  async send(options, body) {
    return readResponse(this.open(options).end(body));
  }

  /** Runs a function in `server.cjs` as the handler of a request with these headers, and returns its result. */
  async run(headers, handler, ...args) {
    const { status, body } = await this.send({ method: 'POST', headers }, JSON.stringify([String(handler), args]));
    assert.equal(status, 200, body);
    return JSON.parse(body);
  }

  command(handler, ...args) {
    return this.run({ 'decree-hook': commandHeader() }, handler, ...args);
  }

  read(handler, ...args) {
    return this.run({}, handler, ...args);
  }

  stop() {
    this.agent.destroy();
    this.child.kill();
  }

  async stopAndReadErrors() {
    const chunks = this.child.stderr.toArray();
    this.stop();
    return Buffer.concat(await chunks).toString();
  }
}

async function readResponse(request) {
  const [response] = await once(request, 'response');
  const body = Buffer.concat(await response.toArray()).toString();
  return { status: response.statusCode, headers: response.headers, body };
}

/** Starts a replica that stops when the test ends. */
async function startReplica(test, options) {
  const replica = await Replica.start(options);
  test.after(() => replica.stop());
  return replica;
}

module.exports = {
  ENTROPY,
  /** The first two version 4 UUIDs for `ENTROPY`. The Python hook has the same. */
  UUIDS: ['65763a76-ecce-46c5-8906-463f93528996', '1ce372ee-4e22-487a-a932-4da0c49e532f'],
  LOG_TIME,
  NODE,
  Replica,
  TIMEOUT_MS,
  TOKEN,
  commandHeader,
  createHookDirectory,
  hookEnvironment,
  readResponse,
  startReplica,
};
