// No signer may get a nonce that repeats for another message, or that anyone can compute.
'use strict';

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { generateKeyPairSync } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { transformSync } = require('esbuild');
const { TIMEOUT_MS, commandHeader, createHookDirectory, hookEnvironment, startReplica } = require('./support/replica.cjs');

/** @param {number} version */
const headers = (version) => ({ 'decree-hook': commandHeader({ version }) });

test('the signatures of Node.js have real nonces', async (t) => {
  const replica = await startReplica(t);
  const key = generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey.export({ type: 'pkcs8', format: 'pem' });
  const nonce = () => replica.run(headers(5), (_, key) => {
    return require('node:crypto').sign('sha256', Buffer.from('a'), { key, dsaEncoding: 'ieee-p1363' }).toString('hex', 0, 32);
  }, key);
  assert.notEqual(await nonce(), await nonce());
});

test('from generator 5 on, only a package that draws its nonces gets real randomness', async (t) => {
  const replica = await startReplica(t);
  await replica.read(() => void require('sm-crypto-v2'));
  /** @param {number} version */
  const sign = (version) => replica.run(headers(version), () => {
    return { signature: require('sm-crypto-v2').sm2.doSignature('a', '1'.repeat(64)), id: crypto.randomUUID() };
  });
  const old = await sign(4);
  assert.deepEqual(await sign(4), old);
  const first = await sign(5);
  assert.notEqual((await sign(5)).signature, first.signature);
  assert.equal(first.id, old.id);
});

// Later versions than the pinned one take their seed from Web Crypto.
for (const minify of [false, true]) {
  test(`jsrsasign's generator is not seeded from the start-up sequence${minify ? ', also when minified' : ''}`, () => {
    const cwd = createHookDirectory();
    const source = fs.readFileSync(require.resolve('jsrsasign'), 'utf8');
    fs.writeFileSync(path.join(cwd, 'jsrsasign.cjs'), transformSync(source, { minify }).code);
    const options = { cwd, env: hookEnvironment(cwd), timeout: TIMEOUT_MS };
    /** @param {string} program */
    const evaluate = (program) => String(execFileSync(process.execPath, ['-p', program], options));
    // The time is its only other seed.
    const draw = `Date.prototype.getTime = () => 0;
      const { BigInteger, SecureRandom } = require('./jsrsasign.cjs');
      new BigInteger(128, new SecureRandom()).toString()`;
    assert.notEqual(evaluate(draw), evaluate(draw));
    const nextFloat = evaluate('require("./jsrsasign.cjs"); Math.random()');
    assert.equal(nextFloat, evaluate('Array.from({ length: 129 }, Math.random).pop()'));
  });
}
