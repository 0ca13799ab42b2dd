// Test vectors for what all versions share. If one fails, the change breaks the replay of existing logs.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Generator } = require('../src/generator.cjs');
const { ENTROPY, LOG_TIME, UUIDS } = require('./support/replica.cjs');

const create = () => new Generator(Buffer.from(ENTROPY, 'hex'));

test('draws match the vectors, and streams are independent', () => {
  const generator = create();
  assert.equal(generator.draw('bytes', 16).toString('hex'), '261bf75fa83d4e805bf6a9afc59585d3');
  assert.deepEqual([generator.uuid4(), generator.uuid4()], UUIDS);
  assert.equal(generator.draw('bytes', 16).toString('hex'), 'ade71d34db119e627ec969091d17a425');
});

test('a shorter draw is a prefix of a longer one', () => {
  for (const size of [0, 1, 32, 200]) {
    assert.deepEqual(create().draw('bytes', size), create().draw('bytes', 300).subarray(0, size));
  }
});

test('floats match the vectors', () => {
  const generator = create();
  assert.deepEqual([generator.float(), generator.float(), generator.float()], [
    0.031105834096780027, 0.9691820526823695, 0.7906502059861763,
  ]);
});

test('integers match the vectors', () => {
  const generator = create();
  assert.deepEqual([generator.integer(1000), generator.integer(1000), generator.integer(1000)], [443, 778, 817]);
});

test('an integer draw beyond the last multiple of the range is rejected', () => {
  const range = 2 ** 47 + 1;
  const [generator, raw] = [create(), create()];
  const accepted = Array.from({ length: 20 }, () => raw.draw('int', 6).readUIntBE(0, 6)).filter((value) => value < range);
  assert.ok(accepted.length > 0 && accepted.length < 20);
  assert.deepEqual(accepted.map(() => generator.integer(range)), accepted);
});

test('a version 7 UUID starts with the time', () => {
  assert.equal(create().uuid7(LOG_TIME), `018bcfe5-6800-7${UUIDS[0].slice(15)}`);
});
