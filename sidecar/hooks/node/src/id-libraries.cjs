// Rewrites ID libraries that carry random bytes or generator state from one request to the next.
//
// Such state depends on the reads that a replica served, and a restored replica has none. It lives in private variables,
// so only a change to the source can separate it by command.
'use strict';

const { code } = require('./rewrite.cjs');
const { RUNTIME } = require('./runtime.cjs');

let nextSite = 0;

/**
 * Returns an expression that loads the current context's values into a library's variables.
 *
 * @param {string[]} variables
 * @param {string} initial
 */
function localize(variables, initial) {
  return `([${variables}]=${RUNTIME}.localVariables(${nextSite++},[${variables}],${initial}))`;
}

/** @type {import('./rewrite.cjs').Rule[]} */
const ID_RULES = [
  {
    // nanoid 3 to 5: a pool of bytes.
    marker: 'allocUnsafe(',
    pattern: () => code`! <pool> \|\| <pool>\.length < <bytes> (?:\) \{|\? \() <pool> = Buffer\.allocUnsafe\([^()]+\)(?=[^]{0,120}?\(<pool>\)[;,]? <offset> = 0[^]{1,60}?<offset> \+ <bytes> > <pool>\.length[^]{1,120}?\(<pool>\)[;,]? <offset> = 0)`,
    rewrite: (text, { pool, bytes }) => text
      .replace('||', () => `||${RUNTIME}.needsNewPool(${pool})||`)
      .replace('Buffer.allocUnsafe(', () => `${RUNTIME}.allocatePool(${bytes},`),
  },
  {
    // nanoid 6: a pool of characters, which grows with use. A command generates exactly what it needs.
    marker: 'Wrong ID size',
    pattern: () => code`\+ <size> > <pool>\.length(?= \) \{ (?:let|const|var) ID = Math\.max\(<next>, <size>\)[;,]? <next> = Math\.min\()`,
    rewrite: (text, { pool, next }) => text.replace(`${pool}.length`, () => `(${RUNTIME}.inCommand()?${next}=0:${pool}.length)`),
  },
  {
    // uuid 8 to 13: a pool of bytes.
    marker: 'Uint8Array(256)',
    pattern: () => code`(?<=\(\) )\{(?= (?:if \(|return) <offset> > <pool>\.length - 16 (?:\) \{|&& \()[^{}]{1,200}?\(<pool>\)[;,] <offset> = 0[^{]{1,80}?<pool>\.slice\(<offset>, \(?<offset> \+= 16)`,
    rewrite: () => `{const $decreeBytes=${RUNTIME}.uuidBytes();if($decreeBytes)return $decreeBytes;`,
  },
  {
    // uuid 11 and later: the state objects of versions 1, 6 and 7.
    marker: '.msecs',
    pattern: () => code`<state>\.msecs(?= (?:\?\?=|[^=;][^;]{1,80}?<state>\.msecs =) -(?:Infinity|1 / 0)[^]{1,80}?<state>\.(?:nsecs|seq)\b)`,
    rewrite: (_, { state }) => `${RUNTIME}.localObject(${state}).msecs`,
  },
  {
    // uuid 8 and 9: the variables of version 1.
    marker: '.clockseq',
    pattern: () => code`<options>\.node(?= \|\| <node>[^]{1,120}?\.clockseq : <clockseq>[^]{1,2500}?\.nsecs : <nsecs> \+ 1[^]{1,200}?= ID - <msecs> \+ \(ID - <nsecs>\))`,
    rewrite: (text, { node, clockseq, msecs, nsecs }) => `(${localize([msecs, nsecs, node, clockseq], '[0,0]')},${text})`,
  },
  {
    // uuid 10: the variables of versions 1 and 6.
    marker: '.clockseq',
    pattern: () => code`<options>\.node(?=[;,][^]{1,600}?<options>\._v6[^=]{1,40}= <node>[^]{1,80}?[^=!]= <clockseq> [;)][^]{1,2500}?\.nsecs : <nsecs> \+ 1[^]{1,200}?= ID - <msecs> \+ \(ID - <nsecs>\))`,
    rewrite: (text, { node, clockseq, msecs, nsecs }) => `(${localize([msecs, nsecs, node, clockseq], '[0,0]')},${text})`,
  },
  {
    // uuid 10: the variables of version 7.
    marker: '.msecs',
    pattern: () => code`\.seq : null[;,] (?:let |var )?[\w$]+ = <high>(?=[;,] (?:let |var )?[\w$]+ = <low>; (?:if \(|return )?[\w$]+ > <msecs> &&[^;]{1,40}?\.msecs)`,
    rewrite: (text, { high, low, msecs }) => {
      return `${text.slice(0, -high.length)}(${localize([high, low, msecs], '[null,null,0]')},${high})`;
    },
  },
  {
    // OpenTelemetry in a bundle, where its file does not identify it: the IDs of spans and traces.
    marker: '.writeUInt32BE(',
    pattern: () => code`(?<=\.writeUInt32BE\(\(?)Math\.random(?=\(\) \* (?:2 \*\* 32|4294967296|Math\.pow\(2, 32\))\)? >>> 0, (?:ID \* 4|4 \* ID)\)[^]{1,500}?- 1\] = 1)`,
    rewrite: () => `${RUNTIME}.tracerRandom`,
  },
];

module.exports = { ID_RULES };
