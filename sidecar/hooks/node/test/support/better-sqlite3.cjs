// Compiles better-sqlite3's addon, which `npm ci --ignore-scripts` leaves out.
'use strict';

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');

/** Returns a `node_modules` directory with a working copy of the package. It is built once, without optimization. */
function buildBetterSqlite() {
  const { version } = require('better-sqlite3/package.json');
  const cache = path.join(process.env.XDG_CACHE_HOME ?? path.join(os.homedir(), '.cache'), 'decree');
  const target = path.join(cache, `better-sqlite3-${version}-abi${process.versions.modules}`);
  if (!fs.existsSync(target)) {
    fs.mkdirSync(cache, { recursive: true });
    const staging = fs.mkdtempSync(`${target}.`);
    try {
      compileIn(path.join(staging, 'node_modules'));
      if (!fs.existsSync(target)) fs.renameSync(staging, target);
    } finally {
      fs.rmSync(staging, { recursive: true, force: true });
    }
  }
  return path.join(target, 'node_modules');
}

function compileIn(modules) {
  for (const name of ['better-sqlite3', 'bindings', 'file-uri-to-path']) {
    fs.cpSync(path.dirname(require.resolve(`${name}/package.json`)), path.join(modules, name), { recursive: true });
  }
  // An installation of Node.js includes its headers, so nothing is downloaded.
  const nodeDirectory = path.resolve(process.execPath, '../..');
  const env = { ...process.env, CFLAGS: '-O0', CXXFLAGS: '-O0', npm_config_nodedir: nodeDirectory };
  execFileSync('npm', ['run', 'build-release'], { cwd: path.join(modules, 'better-sqlite3'), env, stdio: 'pipe' });
}

module.exports = { buildBetterSqlite };
