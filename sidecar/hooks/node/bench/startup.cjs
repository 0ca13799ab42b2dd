// Measures what the hook adds to a process's start-up, beside an empty `module.register` loader for comparison.
'use strict';

const { execFileSync } = require('node:child_process');
const { createHookDirectory, hookEnvironment } = require('../test/support/replica.cjs');
const { median } = require('./median.cjs');

const ROUNDS = 11;
const REPORT = `process.on('exit', () => {
  const { user, system } = process.cpuUsage();
  process.stdout.write(JSON.stringify([(user + system) / 1000, process.memoryUsage.rss() / 2 ** 20]));
})`;
const VARIANTS = [
  ['plain', process.env, ''],
  ['hook', hookEnvironment(createHookDirectory()), ''],
  ['loader thread', process.env, 'require("node:module").register("data:text/javascript,")'],
];

for (const [name, program] of [['empty program', ''], ['Express', 'require("express")']]) {
  const rounds = Array.from({ length: ROUNDS }, () => VARIANTS.map(([, env, setup]) => {
    const args = ['--no-warnings', '-e', `${REPORT};${setup};${program}`];
    return JSON.parse(execFileSync(process.execPath, args, { env, cwd: __dirname }));
  }));
  VARIANTS.forEach(([variant], index) => {
    const [cpu, memory] = [0, 1].map((field) => median(rounds.map((round) => round[index][field])));
    console.log(`${name}, ${variant}: ${cpu.toFixed(0)} ms CPU, ${memory.toFixed(1)} MiB resident`);
  });
}
