// Lists the files that commands write, so that `decree dev` can name one that several copies share.
'use strict';

const fs = require('node:fs');
const path = require('node:path');
const { fileURLToPath } = require('node:url');
const { patch } = require('./patch.cjs');
const { writeStatus } = require('./report.cjs');
const { stackIncludes } = require('./stack.cjs');
const { writesLog } = require('./telemetry.cjs');
const { currentContext } = require('./tracking.cjs');

const MAX_FILES = 256;
const HOOK_DIRECTORY = `${path.dirname(__dirname)}/`;
/** Also the caches of compilers, such as Babel and jiti. */
const IGNORED_FILE = /^\/(?:dev|proc)\/|\/node_modules\/\.cache\/|\n/;
/** Allows for a few wrappers around `fs.open`. */
const STREAM_STACK_DEPTH = 8;

/** @type {Set<string>} */
const listed = new Set();

function hookWrites() {
  if (process.env.DECREE_REPORT_WRITES === undefined) return;
  watch(['appendFile', 'createWriteStream', 'writeFile'], ([file]) => file);
  watch(['copyFile', 'rename'], ([, destination]) => destination);
  watch(['open'], ([file, flags]) => (opensForWriting(flags) && !isStreamOpening() ? file : undefined));
}

/**
 * Patches the callback, synchronous and promise forms of some functions.
 *
 * @param {string[]} names
 * @param {(args: unknown[]) => unknown} writtenFile
 */
function watch(names, writtenFile) {
  for (const name of names) {
    /** @type {[object, string][]} */
    const forms = [[fs, name], [fs, `${name}Sync`], [fs.promises, name]];
    for (const [owner, key] of forms.filter(([owner, key]) => key in owner)) {
      patch(owner, key, (original) => function (...args) {
        const command = currentContext()?.command;
        if (command?.isInLog && listed.size < MAX_FILES) noteWrite(command.route, absolutePath(writtenFile(args)));
        return Reflect.apply(original, this, args);
      });
    }
  }
}

/** @param {unknown} flags */
function opensForWriting(flags) {
  if (typeof flags === 'number') return (flags & (fs.constants.O_WRONLY | fs.constants.O_RDWR)) !== 0;
  return typeof flags === 'string' && /[aw+]/.test(flags);
}

/** A stream opens its file in a later tick, when the stack no longer shows whether a logger created it. */
function isStreamOpening() {
  return stackIncludes('node:internal/fs/streams', STREAM_STACK_DEPTH);
}

/**
 * Returns `undefined` for a file descriptor, and for an invalid value, which Node.js reports.
 *
 * @param {unknown} file
 */
function absolutePath(file) {
  try {
    if (file instanceof URL) return fileURLToPath(file);
    return typeof file === 'string' || Buffer.isBuffer(file) ? path.resolve(String(file)) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * @param {string} route
 * @param {string | undefined} file
 */
function noteWrite(route, file) {
  if (file === undefined || listed.has(file) || file.startsWith(HOOK_DIRECTORY) || IGNORED_FILE.test(file) || writesLog()) return;
  listed.add(file);
  writeStatus('written', `${route} ${file}\n`, 'a');
}

module.exports = { hookWrites };
