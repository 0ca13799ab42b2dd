// Makes reads see a command's invalidations of Next.js's cache at the time when this process applied them.
//
// Next.js drops an entry only if it is older than the invalidation. A read can store an entry after the log time of a
// command that is still queued, and the entry would survive that command's `revalidatePath`. The cache is each pod's own, so
// reads can use the real time. Commands keep seeing the log time.
'use strict';

const { patch } = require('./patch.cjs');
const { currentContext, runIn } = require('./tracking.cjs');

/** Holds the time of each tag's invalidation. Next.js leaves this module out of its bundles. */
const MANIFEST_FILE = '/next/dist/server/lib/incremental-cache/tags-manifest.external.js';

/** @typedef {number | Record<string, number | undefined>} Times From Next.js 16, one for each kind of expiry. */

/**
 * @param {{ exports: any }} module A module that has just been loaded.
 * @param {string} file
 */
function watchNextCache(module, file) {
  if (!file.endsWith(MANIFEST_FILE)) return;
  const manifest = module.exports?.tagsManifest;
  if (!(manifest instanceof Map)) return;
  /** @type {Map<string, Times>} */
  const forReads = new Map();
  patch(manifest, 'set', (set) => function (tag, times) {
    const context = currentContext();
    if (context === undefined) {
      forReads.delete(tag);
    } else {
      const now = Math.floor(context.clock.instant.shownTime());
      const before = Map.prototype.get.call(this, tag);
      forReads.set(tag, postpone(times, now, before, forReads.get(tag) ?? before));
    }
    return set.call(this, tag, times);
  });
  patch(manifest, 'get', (get) => function (tag) {
    return (currentContext() === undefined ? forReads.get(tag) : undefined) ?? get.call(this, tag);
  });
}

/**
 * Converts the times that a command has set to real time. Two commands can set the same time, so only a past one is carried over.
 *
 * @param {Times} times
 * @param {number} now The command's time.
 * @param {any} before The previous times, as commands saw them.
 * @param {any} beforeForReads
 * @returns {Times}
 */
function postpone(times, now, before, beforeForReads) {
  const delay = Math.max(0, runIn(undefined, Date.now, Date, []) - now);
  if (typeof times === 'number') return times + delay;
  return Object.fromEntries(Object.entries(times).map(([kind, time]) => (
    [kind, time === undefined || (time < now && time === before?.[kind]) ? beforeForReads?.[kind] : time + delay]
  )));
}

module.exports = { watchNextCache };
