// The warnings that reach the agent's status. Each test first runs similar code that must cause none.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { describe, test } = require('node:test');
const { commandHeader, createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');

const COMMAND = { 'decree-hook': commandHeader({ version: 6 }) };

async function start(t, options) {
  const directory = createHookDirectory();
  const replica = await startReplica(t, { env: hookEnvironment(directory), capturesErrors: true, ...options });
  const warning = (kind) => {
    const file = path.join(directory, `status/warning-${kind}`);
    return fs.existsSync(file) ? fs.readFileSync(file, 'utf8') : '';
  };
  return { replica, warning };
}

/** Each runs every 50 ms until the clock has advanced by `duration`. */
const POLLERS = {
  setTimeout: (_, duration) => new Promise((resolve) => {
    const due = Date.now() + duration;
    const check = () => (Date.now() < due ? setTimeout(check, 50) : resolve());
    setTimeout(check, 50);
  }),
  setInterval: (_, duration) => new Promise((resolve) => {
    const due = performance.now() + duration;
    const timer = setInterval(() => performance.now() >= due && resolve(clearInterval(timer)), 50);
  }),
};

describe('reports', { concurrency: true }, () => {
  for (const [name, poll] of Object.entries(POLLERS)) {
    test(`a short debounce on ${name} is reported, but not a ticker that is on time`, async (t) => {
      const { replica, warning } = await start(t);
      await replica.run(COMMAND, poll, 2_200);
      assert.equal(warning('debounce'), '');
      await replica.run(COMMAND, poll, 50);
      assert.match(warning('debounce'), /^A debounce or similar timer of 50 ms in command 7 can take 2 s/);
      assert.equal(await replica.stopAndReadErrors(), `decree: warning: ${warning('debounce')}\n`);
    });
  }

  test('a debounce that replaces its interval after the response is reported, but not an interval that ends', async (t) => {
    const { replica, warning } = await start(t);
    for (const isPostponed of [false, true]) {
      await replica.run(COMMAND, ({ shared }, isPostponed) => {
        const due = Date.now() + 300;
        shared.done = new Promise((resolve) => {
          const timer = setInterval(() => {
            clearInterval(timer);
            if (Date.now() < due && isPostponed) setTimeout(resolve, due - Date.now());
            else resolve();
          }, 50);
        });
      }, isPostponed);
      await replica.read(({ shared }) => shared.done);
      assert.equal(warning('debounce').includes('timer of 50 ms'), isPostponed);
    }
  });

  test('a leftover timer that delays commands is reported with its route, but not an awaited one', async (t) => {
    const { replica, warning } = await start(t, { program: path.join(__dirname, 'support/frameworks.cjs') });
    const send = (route) => replica.send({
      method: 'POST',
      path: '/orders?secret',
      headers: {
        'decree-hook': `${commandHeader({ version: 5 })} - a k 30000`,
        framework: 'http',
        route: encodeURIComponent(JSON.stringify([String(route), []])),
      },
    });
    for (let count = 0; count < 5; count += 1) {
      await send(({ respond }) => respond() ?? new Promise((resolve) => setTimeout(resolve, 300)));
    }
    assert.equal(warning('leftover-timer'), '');
    for (let count = 0; count < 50 && warning('leftover-timer') === ''; count += 1) {
      await send(({ respond }) => respond(void setTimeout(() => {}, 800)));
    }
    assert.match(warning('leftover-timer'), /^POST \/orders leaves a timer .* app\.deterministic\.detached/);
  });

  test("a loop whose deadline precedes the clock's jump is reported", async (t) => {
    const { replica, warning } = await start(t);
    const tick = async ({ shared }, minimumDelay) => {
      for (let count = 0; count < 1_000; count += 1) {
        shared.due += 1_000;
        await new Promise((resolve) => setTimeout(resolve, Math.max(minimumDelay, shared.due - performance.now())));
      }
    };
    await replica.read(({ shared }) => (shared.due = performance.now()));
    await replica.run(COMMAND, () => {});
    await replica.read(tick, 1);
    assert.equal(warning('clock-jump-loop'), '');
    for (let count = 0; count < 10 && warning('clock-jump-loop') === ''; count += 1) await replica.read(tick, 0);
    assert.match(warning('clock-jump-loop'), /^The loop at eval:4 reads the monotonic clock/);
  });
});
