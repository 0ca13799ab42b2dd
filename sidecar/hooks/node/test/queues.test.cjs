'use strict';

const assert = require('node:assert/strict');
const { after, before, test } = require('node:test');
const { LOG_TIME, Replica } = require('./support/replica.cjs');

let replica;
before(async () => (replica = await Replica.start()));
after(() => replica.stop());

// Each factory returns a function that queues an async job, in a queue that runs one job at a time.
const QUEUES = {
  'async.queue': () => require('async').queue((job, done) => job().then(() => done())).push,
  'async/queue': () => require('async/queue')(async (job) => job()).pushAsync,
  'async.priorityQueue': () => require('async').priorityQueue(async (job) => job(), 1).push,
  fastq: () => require('fastq')((job, done) => job().then(() => done()), 1).push,
  'fastq.promise': () => require('fastq').promise((job) => job(), 1).push,
  'async-lock': () => ((lock) => (job) => lock.acquire('key', job))(new (require('async-lock'))()),
  'p-limit': () => require('p-limit')(1),
  'p-queue': async () => ((queue) => (job) => queue.add(job))(new (await import('p-queue')).default({ concurrency: 1 })),
  bluebird: () => {
    let tail = require('bluebird').resolve();
    return (job) => (tail = tail.then(job));
  },
};

/** A handler that queues a job, which reports the time after `shared.release` is called. */
function enqueue({ shared }) {
  shared.times.push(new Promise((resolve) => shared.enqueue(() => shared.gate.then(() => resolve(Date.now())))));
}

for (const [name, factory] of Object.entries(QUEUES)) {
  test(`${name} runs each job in the context that queued it`, async () => {
    await replica.read(async ({ shared }, source) => {
      shared.enqueue = await eval(source)();
      shared.gate = new Promise((resolve) => (shared.release = resolve));
      shared.times = [];
    }, String(factory));
    await replica.read(enqueue);
    await replica.command(enqueue);
    await replica.read(enqueue);
    const times = await replica.read(({ shared }) => shared.release() ?? Promise.all(shared.times));
    assert.deepEqual(times.map((time) => time === LOG_TIME), [false, true, false]);
  });
}

test("immediate runs a command's task in the command when a read scheduled the batch", async () => {
  await replica.command(({ shared }) => {
    const schedule = () => new Promise((resolve) => require('immediate')(() => resolve(Date.now())));
    shared.time = new Promise((resolve) => (shared.release = resolve)).then(schedule);
  });
  const time = await replica.read(({ shared }) => {
    require('immediate')(() => {});
    shared.release();
    return shared.time;
  });
  assert.equal(time, LOG_TIME);
});
