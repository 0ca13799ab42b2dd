// Prints the CPU time of one draw in a tight loop: the median of 5 runs of 20,000 draws.
'use strict';

const crypto = require('node:crypto');
const { install } = require('../src/install.cjs');
const { endStartup } = require('../src/math.cjs');
const { beginCommand, runIn } = require('../src/tracking.cjs');
const { median } = require('./median.cjs');

const GENERATOR = 5;
const RUNS = 5;
const DRAWS = 20_000;

function microseconds(draw) {
  const start = process.cpuUsage();
  for (let count = 0; count < DRAWS; count += 1) draw();
  const { user, system } = process.cpuUsage(start);
  return (user + system) / DRAWS;
}

function measure(label) {
  for (const draw of [Math.random, crypto.randomUUID]) {
    const runs = Array.from({ length: RUNS }, () => microseconds(draw));
    console.log(`${label}, ${draw.name}: ${median(runs).toFixed(2)} µs`);
  }
}

measure('no hook');
install('0'.repeat(64));
endStartup();
runIn(beginCommand(GENERATOR, '1', 0, Buffer.alloc(32)).context, measure, undefined, ['in a command']);
