'use strict';

const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { TIMEOUT_MS, createHookDirectory, hookEnvironment } = require('./support/replica.cjs');

/** Runs a silent program that must exit by itself. Returns whether it was hooked, and the reported status. */
function run(directory, { before = '', flags = [] } = {}) {
  const env = hookEnvironment(directory);
  env.NODE_OPTIONS = `${before} ${env.NODE_OPTIONS}`;
  const args = ['--no-warnings', ...flags, '-p', '!String(Math.random).includes("[native code]")'];
  const result = spawnSync(process.execPath, args, { env, encoding: 'utf8', timeout: TIMEOUT_MS });
  assert.deepEqual([result.status, result.stderr], [0, '']);
  const file = path.join(directory, 'status/loaded');
  return { hooked: JSON.parse(result.stdout), status: fs.existsSync(file) ? fs.readFileSync(file, 'utf8') : undefined };
}

test('an installed hook reports an empty status', () => {
  assert.deepEqual(run(createHookDirectory()), { hooked: true, status: '' });
});

test('the hook works when it cannot write its status', () => {
  const directory = createHookDirectory();
  fs.rmdirSync(path.join(directory, 'status'));
  assert.deepEqual(run(directory), { hooked: true, status: undefined });
});

for (const [name, prepare, reason] of [
  ['a missing token', (directory) => fs.rmSync(path.join(directory, 'token')), /cannot read its token/],
  ['an empty token', (directory) => fs.writeFileSync(path.join(directory, 'token'), ''), /64 hex digits/],
  ['frozen intrinsics', () => ({ flags: ['--frozen-intrinsics'] }), /--frozen-intrinsics/],
  ['an old runtime', (directory) => {
    const file = path.join(directory, 'old.cjs');
    fs.writeFileSync(file, 'Object.defineProperty(process.versions, "node", { value: "18.20.0" });');
    return { before: `--require "${file}"` };
  }, /needs Node.js 20 or later/],
]) {
  test(`${name} leaves the program unpatched and is reported`, () => {
    const directory = createHookDirectory();
    const { hooked, status } = run(directory, prepare(directory));
    assert.equal(hooked, false);
    assert.match(status, reason);
  });
}

test('loading an uncovered package warns once', () => {
  const cwd = createHookDirectory();
  fs.mkdirSync(path.join(cwd, 'node_modules/bson'), { recursive: true });
  for (const name of ['a.cjs', 'b.mjs']) fs.writeFileSync(path.join(cwd, 'node_modules/bson', name), '');
  for (const code of ['import("bson/b.mjs")', 'require("bson/a.cjs"); import("bson/b.mjs")']) {
    const { stderr } = spawnSync(process.execPath, ['-e', code], { cwd, env: hookEnvironment(cwd), timeout: TIMEOUT_MS });
    assert.match(String(stderr), /^decree: warning: .* in bson\..*\n$/);
  }
});
