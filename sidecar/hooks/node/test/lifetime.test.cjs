'use strict';

const assert = require('node:assert/strict');
const { mock, test } = require('node:test');

// Before the hook's modules load, because they keep their own reference to `setTimeout`.
mock.timers.enable({ apis: ['setTimeout', 'setInterval'] });
const { hookTimers } = require('../src/timers.cjs');
const { beginCommand, bind, currentContext, endCommand, runIn } = require('../src/tracking.cjs');
const { Work } = require('../src/work.cjs');

hookTimers();

function advance(milliseconds) {
  for (let elapsed = 0; elapsed < milliseconds; elapsed += 250) mock.timers.tick(250);
}

function during(command, callback) {
  return runIn(command.context, callback, undefined, []);
}

test('remaining work keeps its command for ten seconds after the response', () => {
  const [slow, command] = [beginCommand(2, '7', 0, Buffer.alloc(32)), beginCommand(2, '7', 0, Buffer.alloc(32))];
  const work = during(command, () => bind(currentContext));
  endCommand(command);
  advance(10_000);
  assert.equal(work(), command.context);
  advance(500);
  assert.equal(work(), undefined);
  assert.equal(during(slow, currentContext), slow.context);
  endCommand(slow);
  advance(10_500);
  assert.equal(during(slow, currentContext), undefined);
});

test('the grace period of a prolonged command starts when its handler ends', () => {
  const command = beginCommand(6, '7', 0, Buffer.alloc(32));
  const work = new Work(() => {});
  work.prolong(command);
  advance(60_000);
  work.abandon();
  advance(10_000);
  assert.equal(during(command, currentContext), command.context);
  advance(500);
  assert.equal(during(command, currentContext), undefined);
});

test("a timer leaves its command five seconds after the response, on the command's clock", () => {
  const command = beginCommand(2, '7', 0, Buffer.alloc(32));
  const times = [];
  const interval = during(command, () => setInterval(() => times.push(currentContext()?.clock.now()), 2500));
  endCommand(command);
  advance(7500);
  clearInterval(interval);
  assert.deepEqual(times, [2500, 5000, undefined]);
});
