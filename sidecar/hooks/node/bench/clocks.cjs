// Prints the CPU time of one read of a clock in a command: the median of 5 runs of 20,000 reads. Needs `node:sqlite`.
'use strict';

const { install } = require('../src/install.cjs');
const { alignMonotonicClock } = require('../src/monotonic.cjs');
const { coverConnections } = require('../src/sql-connections.cjs');
const { beginCommand, runIn } = require('../src/tracking.cjs');
const { median } = require('./median.cjs');

const RUNS = 5;
const READS = 20_000;

function microseconds(read) {
  const start = process.cpuUsage();
  for (let count = 0; count < READS; count += 1) read();
  const { user, system } = process.cpuUsage(start);
  return (user + system) / READS;
}

function measure(label) {
  const { DatabaseSync } = require('node:sqlite');
  const statement = new DatabaseSync(':memory:').prepare('SELECT datetime()');
  const clocks = { 'performance.now': () => performance.now(), 'SELECT datetime()': () => statement.get() };
  for (const [name, read] of Object.entries(clocks)) {
    const runs = Array.from({ length: RUNS }, () => microseconds(read));
    console.log(`${label}, ${name}: ${median(runs).toFixed(2)} µs`);
  }
}

measure('no hook');
install('0'.repeat(64));
for (const version of [4, 5]) {
  const command = beginCommand(version, '1', 0, Buffer.alloc(32));
  alignMonotonicClock(command);
  coverConnections(command);
  runIn(command.context, measure, undefined, [`generator ${version}`]);
}
