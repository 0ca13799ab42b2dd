// Runs the `decree` on PATH in a temporary directory.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath, pathToFileURL } from 'node:url';

import { expect } from '@playwright/test';

const APPLICATION = fileURLToPath(new URL('application.js', import.meta.url));
const PAYMENTS = fileURLToPath(new URL('../../docs/examples/payments/run.py', import.meta.url));
/** The payments example may have to install its packages. */
const START_TIMEOUT_MS = 900_000;
const TIMEOUT_MS = 90_000;

export const FRAUD = { card: 'ann', amount: 900, distanceKm: 2000, online: true };

export class Session {
  #directory = mkdtempSync(join(tmpdir(), 'decree-browser-'));
  #state = join(this.#directory, 'state');
  #hold = join(this.#directory, 'hold');
  /** @type {import('node:child_process').ChildProcess[]} */
  #running = [];
  #front = '';
  /** The output of all programs. */
  output = '';

  /** Returns the page's address, like the other `start` methods. */
  startPayments() {
    return this.#start('python3', ['-B', PAYMENTS, '--listen=0', '--state-dir', this.#state]);
  }

  /** @param {string[]} extraFlags */
  startApplication(...extraFlags) {
    const model = [`--run-upstream=model=node '${APPLICATION}'`, '--record=model', '--stream=model'];
    const flags = ['--replicate=POST /', '--start-timeout=300', ...model, ...extraFlags];
    return this.#start('decree', ['dev', '--listen=0', '--state-dir', this.#state, ...flags, '--', 'node', APPLICATION]);
  }

  /** Serves an export of the running engine. */
  startExportPage() {
    return this.#start('decree', ['ui', '--export', this.#export()]);
  }

  /** Replays the application's history with a lower limit, and returns the report's URL. */
  backtest() {
    const file = join(this.#directory, 'report.html');
    const programs = [`--baseline=node '${APPLICATION}'`, '--', 'node', APPLICATION, '50'];
    writeFileSync(file, decree(['replay', this.#export(), '-o', 'html', ...programs], 1));
    return pathToFileURL(file).href;
  }

  /**
   * Sends a command until the application accepts it, and returns the response. Unlike `fetch`, it leaves the path as it is.
   * @param {string} path
   * @param {string | Buffer} body
   * @param {Record<string, string>} [extraHeaders]
   */
  async post(path, body, extraHeaders = {}) {
    const options = { method: 'POST', path, agent: false, headers: { 'idempotency-key': randomUUID(), ...extraHeaders } };
    let received = '';
    await expect(async () => {
      const [response] = await once(request(this.#front, options).end(body), 'response');
      received = await text(response);
      assert.equal(response.statusCode, 200, received);
    }).toPass({ timeout: TIMEOUT_MS });
    return received;
  }

  /**
   * Sends a command once. Resolves when its response has ended or broken off.
   * @param {string} path
   * @param {string} id
   */
  async send(path, id) {
    const response = fetch(this.#front + path, { method: 'POST', headers: { 'idempotency-key': id } });
    await response.then((begun) => begun.text()).catch(() => {});
  }

  /**
   * Returns the payments example's decision.
   * @param {string} id
   * @param {typeof FRAUD} input
   * @returns {Promise<{id: string, outcome: string}>}
   */
  async pay(id, input) {
    const headers = { 'idempotency-key': id, 'content-type': 'application/json' };
    return JSON.parse(await this.post('/v1/data/payments/decision', JSON.stringify({ input }), headers)).result;
  }

  /** Kills the last agent, and returns its name. Its application stays down until `release`. */
  killAgent() {
    const agent = this.#agents().at(-1) ?? assert.fail('no agent runs');
    this.hold();
    for (const pid of [agent.applicationPid, agent.sidecarPid]) process.kill(pid, 'SIGKILL');
    return agent.name;
  }

  hold() {
    writeFileSync(this.#hold, '');
  }

  release() {
    rmSync(this.#hold);
  }

  /**
   * Suspends the sidecars of some agents until `action` has finished.
   * @param {RegExp} names
   * @param {() => Promise<unknown>} action
   */
  async whileSuspended(names, action) {
    const agents = this.#agents().filter((agent) => names.test(agent.name));
    for (const agent of agents) process.kill(agent.sidecarPid, 'SIGSTOP');
    try {
      await action();
    } finally {
      for (const agent of agents) process.kill(agent.sidecarPid, 'SIGCONT');
    }
  }

  async stop() {
    for (const child of this.#running.splice(0).filter(isRunning)) {
      child.kill('SIGINT');
      await once(child, 'exit', { signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => child.kill('SIGKILL'));
    }
    rmSync(this.#directory, { recursive: true, force: true });
  }

  /** @returns {{name: string, sidecarPid: number, applicationPid: number}[]} */
  #agents() {
    return JSON.parse(readFileSync(join(this.#state, 'agents.json'), 'utf8'));
  }

  #export() {
    const file = join(this.#directory, `${randomUUID()}.decree`);
    decree(['export', '--state-dir', this.#state, '-o', file], 0);
    return file;
  }

  /**
   * @param {string} program
   * @param {string[]} args
   */
  async #start(program, args) {
    const child = spawn(program, args, { env: { ...process.env, HOLD: this.#hold }, stdio: ['ignore', 'pipe', 'pipe'] });
    const [offset, deadline] = [this.output.length, Date.now() + START_TIMEOUT_MS];
    await once(child, 'spawn');
    this.#running.push(child);
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (this.output += data));
    while (!this.output.includes('Ctrl-C to stop', offset)) {
      assert.ok(isRunning(child) && Date.now() < deadline, `${program} did not become ready:\n${this.output}`);
      await sleep(100);
    }
    this.#front = /ready on (\S+)/.exec(this.output)?.[1] ?? assert.fail(this.output);
    return /web page at (\S+)/.exec(this.output.slice(offset))?.[1] ?? assert.fail(this.output);
  }
}

/** @param {import('node:child_process').ChildProcess} child */
function isRunning(child) {
  return child.exitCode === null && child.signalCode === null;
}

/**
 * Checks the exit status, and returns the standard output.
 * @param {string[]} args
 * @param {number} status
 */
function decree(args, status) {
  const result = spawnSync('decree', args, { encoding: 'utf8', timeout: TIMEOUT_MS, maxBuffer: 64 << 20 });
  assert.equal(result.status, status, result.stderr);
  return result.stdout;
}
