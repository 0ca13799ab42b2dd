// Reports an application whose commands invalidate entries of Next.js's cache.
//
// Next.js drops an entry only if it is older than the invalidation. A read stamps its entry with real time, which can be
// later than the log time of the next command. The entry then survives that command's `revalidatePath`.
'use strict';

const { patch } = require('./patch.cjs');
const { report } = require('./report.cjs');
const { currentContext } = require('./tracking.cjs');

/** Holds the time of each tag's invalidation. Next.js leaves this module out of its bundles. */
const MANIFEST_FILE = '/next/dist/server/lib/incremental-cache/tags-manifest.external.js';

/**
 * Next.js looks a tag up only to check a cached entry, so an application that caches nothing causes no report.
 *
 * @param {{ exports: any }} module A module that has just been loaded.
 * @param {string} file
 */
function watchNextCache(module, file) {
  if (!file.endsWith(MANIFEST_FILE)) return;
  const manifest = module.exports?.tagsManifest;
  if (!(manifest instanceof Map)) return;
  let hasCommandInvalidated = false;
  patch(manifest, 'set', (set) => function (tag, times) {
    hasCommandInvalidated ||= currentContext() !== undefined;
    return set.call(this, tag, times);
  });
  patch(manifest, 'get', (get) => function (tag) {
    const times = get.call(this, tag);
    if (hasCommandInvalidated && times !== undefined && currentContext() === undefined) {
      report('next-cache', 'Next.js caches a page or data that a command revalidates. It can ignore that revalidation and '
        + "serve stale content, even to barrier reads. Add `export const dynamic = 'force-dynamic'` to the root layout, "
        + "and do not read replicated state through unstable_cache or 'use cache'.");
    }
    return times;
  });
}

module.exports = { watchNextCache };
