// Stops a command before it writes a file that the copies of `decree dev` share.
'use strict';

const fs = require('node:fs');
const path = require('node:path');
const { fileURLToPath } = require('node:url');
const { block, kill } = require('./blocking.cjs');
const { patch } = require('./patch.cjs');
const { writeStatus } = require('./report.cjs');
const { stackIncludes } = require('./stack.cjs');
const { writesLog } = require('./telemetry.cjs');
const { currentContext } = require('./tracking.cjs');

const HOOK_DIRECTORY = `${path.dirname(__dirname)}/`;
/** `decree dev` ends the process much sooner. */
const BLOCKED_MS = 30_000;
/** Allows for a few wrappers around `fs.open`. */
const STREAM_STACK_DEPTH = 8;

const WRITABLE = new RegExp(process.env.DECREE_WRITABLE ?? '', 'i');

function hookWrites() {
  if (process.env.DECREE_WRITABLE === undefined) return;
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
        if (command?.isInLog) checkWrite(command.route, absolutePath(writtenFile(args)));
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
 * Resolves the links in as much of the path as exists.
 *
 * @param {string} file
 * @returns {string}
 */
function resolveLinks(file) {
  try {
    return fs.realpathSync.native(file);
  } catch {
    return file === '/' ? file : path.join(resolveLinks(path.dirname(file)), path.basename(file));
  }
}

/**
 * Never returns if the file is shared. An exception would let the command choose another outcome.
 *
 * @param {string} route
 * @param {string | undefined} file
 */
function checkWrite(route, file) {
  if (file === undefined || file.startsWith(HOOK_DIRECTORY) || WRITABLE.test(file)) return;
  const resolved = resolveLinks(file);
  if (WRITABLE.test(resolved) || writesLog()) return;
  writeStatus('refused', `${route} ${resolved}\n`, 'a');
  block(BLOCKED_MS);
  kill();
}

module.exports = { hookWrites };
