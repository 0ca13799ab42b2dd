'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const esbuild = require('esbuild');
const { ID_RULES } = require('../src/id-libraries.cjs');
const { QUEUE_RULES } = require('../src/queues.cjs');
const { rewrite } = require('../src/rewrite.cjs');
const { UUIDS, commandHeader, createHookDirectory, startReplica } = require('./support/replica.cjs');

const PACKAGES = ['nanoid3', 'nanoid5', 'nanoid6', 'uuid8', 'uuid9', 'uuid10', 'uuid11', 'uuid13', 'uuid14'];
const NANOIDS = { nanoid3: 'SKqYWi8uKlOZd5dXAtvi6', nanoid5: 'SKqYWi8uKlOZd5dXAtvi6', nanoid6: 'frSdTKB5rCFO3x30k9VKz' };

function bundle(options) {
  const outfile = path.join(createHookDirectory(), options.format === 'esm' ? 'bundle.mjs' : 'bundle.cjs');
  const contents = PACKAGES.map((name) => `export * as ${name} from '${name}';`).join('\n');
  const banner = options.format === 'esm'
    ? { js: 'const require = (await import("node:module")).createRequire(import.meta.url);' }
    : {};
  esbuild.buildSync({ stdin: { contents, resolveDir: __dirname }, bundle: true, platform: 'node', banner, outfile, ...options });
  return outfile;
}

/** A handler that defines `shared.generate`, which returns one ID from each generator of each package. */
async function load({ shared }, packages, source) {
  const generators = {};
  for (const name of packages) {
    const library = source === 'require' ? require(name) : source === 'import' ? await import(name) : await import(source);
    const exports = library[name] ?? library.default?.[name] ?? library;
    for (const key of ['nanoid', 'v1', 'v4', 'v6', 'v7']) {
      if (exports[key]) generators[`${name}.${key}`] = exports[key];
    }
    if (exports.customAlphabet) generators[`${name}.custom`] = exports.customAlphabet('abcdefghij', 24);
  }
  shared.generate = () => Object.fromEntries(Object.entries(generators).map(([key, generate]) => [key, generate()]));
}

const generate = ({ shared }) => shared.generate();

for (const [name, source] of [
  ['require', () => 'require'],
  ['import', () => 'import'],
  ['a bundle', () => bundle({ format: 'esm' })],
  ['a minified bundle', () => bundle({ format: 'esm', minify: true })],
  ['a minified CommonJS bundle for older runtimes', () => bundle({ format: 'cjs', minify: true, target: 'es2019' })],
]) {
  test(`IDs do not depend on earlier commands or on reads, with ${name}`, async (t) => {
    const [restored, busy] = await Promise.all([startReplica(t), startReplica(t)]);
    const location = source();
    if (location === 'require' && !await busy.read(() => process.features.require_module)) {
      return t.skip('this runtime cannot require ES modules');
    }
    await Promise.all([restored, busy].map((replica) => replica.read(load, PACKAGES, location)));
    const expected = await restored.command(({ shared }) => [shared.generate(), shared.generate()]);

    const others = [await busy.read(generate)];
    others.push(await busy.run({ 'decree-hook': commandHeader({ entropy: 'ff'.repeat(32) }) }, generate));
    const command = busy.command(async ({ shared }) => {
      const first = shared.generate();
      await new Promise((resolve) => (shared.resume = resolve));
      return [first, shared.generate()];
    });
    const interrupt = async ({ shared }) => {
      while (!shared.resume) await new Promise(setImmediate);
      shared.resume();
      return shared.generate();
    };
    others.push(await busy.read(interrupt));
    assert.deepEqual(await command, expected);

    // If reads were served from a pool that the command filled, two replicas would now repeat each other.
    others.push(await busy.read(generate), await restored.read(generate));
    const ids = [...expected, ...others].flatMap(Object.values);
    assert.equal(new Set(ids).size, ids.length);
  });
}

test('library output matches the vectors', async (t) => {
  const replica = await startReplica(t);
  for (const name of PACKAGES) {
    const id = await replica.command(async (_, name) => {
      const library = await import(name);
      return (library.v4 ?? library.nanoid)();
    }, name);
    assert.equal(id, NANOIDS[name] ?? UUIDS[0], name);
  }
});

test('time-based UUIDs of one command are ordered', async (t) => {
  const ids = await (await startReplica(t)).command(() => Array.from({ length: 50 }, () => require('uuid11').v7()));
  assert.deepEqual(ids, [...new Set(ids)].sort());
});

test("nanoid's bytes are not overwritten by later calls", async (t) => {
  const [first, second] = await (await startReplica(t)).command(() => {
    const { random } = require('nanoid3');
    return [random(16), random(16)].map((bytes) => bytes.toString('hex'));
  });
  assert.notEqual(first, second);
});

test('a rewrite keeps line numbers and is applied once', () => {
  const rules = [...ID_RULES, ...QUEUE_RULES];
  const source = fs.readFileSync(bundle({ format: 'esm' }), 'utf8');
  const rewritten = rewrite(source, rules);
  assert.notEqual(rewritten, source);
  assert.equal(rewritten.split('\n').length, source.split('\n').length);
  assert.equal(rewrite(rewritten, rules), rewritten);
});

test('the application reads library files unchanged', async (t) => {
  const file = require.resolve('nanoid3');
  const texts = await (await startReplica(t)).read(async (_, file) => {
    const [fs, url] = [require('node:fs'), require('node:url').pathToFileURL(file)];
    return [fs.readFileSync(url), await fs.promises.readFile(url)].map(String);
  }, file);
  assert.deepEqual(texts, Array(2).fill(fs.readFileSync(file, 'utf8')));
});
