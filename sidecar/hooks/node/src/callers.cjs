// Gives each function that draws its own random values, from generator 4 on.
//
// A process fills a lazy cache in whichever command comes first. Those draws must not shift the command's other values.
// The names and the patterns here are part of the stored format.
'use strict';

const { captureFrames, fileOf } = require('./stack.cjs');
const { isIntermediary, isNextWrapper } = require('./tracers.cjs');

/** Packages that only draw for their caller, besides those of `isIntermediary`. */
const WRAPPERS = new Set(['@lukeed/csprng', 'crypto-random-string', 'lodash', 'lodash-es', 'randombytes', 'short-uuid']);
const PACKAGE = /^.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/;
const MAX_DEPTH = 24;
/** A program can compile any number of scripts. */
const MAX_CACHED_FILES = 10_000;

/** @type {Map<string, string | undefined>} */
const sources = new Map();
/**
 * The frames that each entry's last search needed. The cost of a stack grows with its depth, so the next search tries
 * that many first. Its result is the same for any first depth.
 *
 * @type {WeakMap<Function, number>}
 */
const depths = new WeakMap();

/**
 * Returns the context for a draw by the calling code.
 *
 * @param {import('./command.cjs').Context} context
 * @param {Function} entry The search for the caller begins outside this running function.
 */
function forCaller(context, entry = forCaller) {
  const { command } = context;
  return command.has('callerEntropy') ? context.branch(`caller/${callerName(entry, command)}`) : context;
}

/**
 * Returns a name such as `orders:create`.
 *
 * @param {Function} entry
 * @param {import('./command.cjs').Command} command
 */
function callerName(entry, command) {
  for (const depth of [depths.get(entry) ?? 1, MAX_DEPTH]) {
    let searched = 0;
    for (const frame of captureFrames(depth, entry)) {
      searched += 1;
      const file = fileOf(frame);
      if (sources.size >= MAX_CACHED_FILES) sources.clear();
      if (!sources.has(file)) sources.set(file, sourceName(file));
      const source = sources.get(file);
      if (source === undefined || isNextWrapper(file, command)) continue;
      if (searched !== depth) depths.set(entry, searched);
      // Which of Node.js's functions runs a callback, if any, depends on timing and on the release.
      return file.startsWith('node:') ? '' : `${source}:${frame.getFunctionName() ?? ''}`;
    }
  }
  return '';
}

/**
 * Returns the name of a file's package, or else its own without the extension. A package's files often have a hash in
 * their names. Returns `undefined` for code that draws for its caller.
 *
 * @param {string} file A path or a URL.
 */
function sourceName(file) {
  if (file === '' || isIntermediary(file)) return undefined;
  const path = file.startsWith('file:') ? file.replace(/[?#].*/, '') : file;
  const name = PACKAGE.exec(path)?.[1];
  if (name === undefined) return path.slice(path.lastIndexOf('/') + 1).replace(/\.\w+$/, '');
  return WRAPPERS.has(name) ? undefined : name;
}

module.exports = { forCaller };
