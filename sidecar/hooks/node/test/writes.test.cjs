'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { Replica, createHookDirectory, hookEnvironment } = require('./support/replica.cjs');

/** Starts a replica that may write only below `own` in its working directory. */
async function start(t) {
  const [hook, data] = [createHookDirectory(), fs.realpathSync(createHookDirectory())];
  fs.mkdirSync(`${data}/own`);
  fs.symlinkSync('own', `${data}/link`);
  const replica = await Replica.start({ env: { ...hookEnvironment(hook), DECREE_WRITABLE: `^${data}/OWN/` } });
  t.after(() => replica.stop());
  await replica.read((_, data) => {
    process.chdir(data);
    require('node:fs').writeFileSync('read', '');
  }, data);
  return { replica, data, refused: path.join(hook, 'status/refused') };
}

test('reads, logs and writable files are left alone', async (t) => {
  const { replica, refused } = await start(t);
  await replica.command(async () => {
    const fs = require('node:fs');
    fs.writeFileSync('own/a', '');
    fs.writeFileSync('link/b', '');
    fs.closeSync(fs.openSync('read', 'r'));
    const logger = require('node:vm').runInThisContext('(fs) => fs.createWriteStream("log").end()', '/node_modules/winston/a.js');
    await require('node:events').once(logger(fs), 'close');
  });
  assert.ok(!fs.existsSync(refused));
});

for (const write of [
  () => require('node:fs').writeFileSync('shared', ''),
  () => require('node:fs').promises.rename('read', 'shared'),
  () => require('node:fs').promises.open(new URL(`file://${process.cwd()}/shared`), 'a+'),
  () => void require('node:fs').createWriteStream('shared'),
  () => {
    const { constants, openSync } = require('node:fs');
    openSync(Buffer.from('shared'), constants.O_CREAT | constants.O_WRONLY);
  },
]) {
  test(`another write is reported and never happens: ${write}`, { timeout: 30_000 }, async (t) => {
    const { replica, data, refused } = await start(t);
    replica.command(write).catch(() => {});
    while (!fs.existsSync(refused) || fs.statSync(refused).size === 0) await sleep(10, undefined, { signal: t.signal });
    assert.match(fs.readFileSync(refused, 'utf8'), new RegExp(`^POST /\\S* ${data}/shared\n$`));
    assert.ok(!fs.existsSync(`${data}/shared`));
  });
}
