// Rewrites caches that carry a reading of the clock from one request to the next.
'use strict';

const { code } = require('./rewrite.cjs');
const { RUNTIME } = require('./runtime.cjs');

/** @type {import('./rewrite.cjs').Rule[]} */
const CACHE_RULES = [
  {
    // lru-cache 7 and later reuse a reading for a real millisecond, in which a replay runs commands that were hours apart.
    marker: 'this.ttlResolution',
    pattern: () => code`this\.ttlResolution > 0(?= \) \{ <cached> = ID[^]{1,80}?setTimeout\()[^]{1,1500}<cached> \|\| ID\(\)`,
    rewrite: (text, { cached }) => {
      const isAllowed = `!${RUNTIME}.countsFromEpoch()`;
      const uses = new RegExp(String.raw`(?<![\w$.])${cached.replaceAll('$', '\\$')}(?=\s*\|\|\s*[\w$]+\(\))`, 'g');
      return text.replace('0', () => `0&&${isAllowed}`).replace(uses, () => `${isAllowed}&&${cached}`);
    },
  },
];

module.exports = { CACHE_RULES };
