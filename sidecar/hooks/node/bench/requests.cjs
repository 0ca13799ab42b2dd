// Measures the hook's cost as server CPU time per request, beside the same server without the hook.
// Usage: node bench/requests.cjs [ROUNDS]
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const path = require('node:path');
const { Replica, commandHeader } = require('../test/support/replica.cjs');
const { median } = require('./median.cjs');

const ROUNDS = Number(process.argv[2] ?? 20);
const WARM_UP_ROUNDS = 8;
const REQUESTS_PER_ROUND = 250;

function sendRead(replica) {
  return replica.send({ path: '/notes/1' });
}

/** The hook tracks its handler, as it does behind a sidecar. */
function sendCommand(replica) {
  const value = `${commandHeader({ version: 6 })} - 7 * 1000`;
  const headers = { 'content-type': 'application/json', 'decree-hook': value };
  return replica.send({ method: 'POST', path: '/notes/1', headers }, '{"text":"Buy milk"}');
}

async function cpuMicroseconds({ child }) {
  child.send('cpu');
  const [{ user, system }] = await once(child, 'message');
  return user + system;
}

/** Alternates between the replicas request by request, so that both meet the same load on the machine. */
async function measureRound(replicas, send) {
  const before = await Promise.all(replicas.map(cpuMicroseconds));
  for (let count = 0; count < REQUESTS_PER_ROUND; count += 1) {
    for (const replica of replicas) assert.ok((await send(replica)).status < 300);
  }
  const after = await Promise.all(replicas.map(cpuMicroseconds));
  return after.map((total, index) => (total - before[index]) / REQUESTS_PER_ROUND);
}

async function compare(name, replicas, send, beforeRound = () => {}) {
  const rounds = [];
  for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round += 1) {
    await Promise.all(replicas.map((replica) => beforeRound(replica)));
    const result = await measureRound(replicas, send);
    if (round >= 0) rounds.push(result);
  }
  const plain = median(rounds.map(([plain]) => plain));
  const ratio = median(rounds.map(([plain, hooked]) => hooked / plain));
  console.log(`${name}: ${plain.toFixed(0)} us without the hook, ${(plain * ratio).toFixed(0)} us with it`
    + ` (${((ratio - 1) * 100).toFixed(1)}%)`);
}

async function main() {
  const program = path.join(__dirname, 'server.cjs');
  const replicas = [await Replica.start({ program, env: process.env }), await Replica.start({ program })];
  try {
    await compare('reads, no recent command', replicas, sendRead);
    await compare('commands', replicas, sendCommand);
    await compare('reads between commands', replicas, sendRead, sendCommand);
  } finally {
    for (const replica of replicas) replica.stop();
  }
}

main();
