// Rewrites ID libraries that carry random bytes or generator state from one request to the next.
//
// Such state depends on the reads that a replica served, and a restored replica has none. It lives in private variables,
// so only a change to the source can separate it by command. Rules match the shape of the code, not file or variable
// names, and so also apply to bundled and minified copies. A rewrite keeps line numbers, and changes nothing outside
// commands.
'use strict';

const { RUNTIME } = require('./runtime.cjs');

/** Characters on each side of a rule's marker that its pattern is matched against. */
const WINDOW = 5_000;

let nextSite = 0;

/**
 * Compiles a pattern in which a space stands for optional whitespace and comments, `<name>` captures an identifier or
 * repeats an earlier capture, and `ID` is any identifier.
 *
 * @param {TemplateStringsArray} template
 */
function code(template) {
  const identifier = String.raw`(?<![\w$.])[A-Za-z_$][\w$]*(?![\w$])`;
  const gap = String.raw`(?:\s|//[^\n]*\n)*`;
  const captured = new Set();
  return template.raw[0].replace(/ |\bID\b|<(\w+)>/g, (token, name) => {
    if (name === undefined) return token === ' ' ? gap : identifier;
    if (captured.has(name)) return String.raw`\k<${name}>(?![\w$])`;
    captured.add(name);
    return `(?<${name}>${identifier})`;
  });
}

/**
 * Returns an expression that loads the current context's values into a library's variables.
 *
 * @param {string[]} variables
 * @param {string} initial
 */
function localize(variables, initial) {
  return `([${variables}]=${RUNTIME}.localVariables(${nextSite++},[${variables}],${initial}))`;
}

/**
 * @typedef {object} Rule
 * @property {string[]} markers Literal text in or near the pattern. Finding it is much faster than matching.
 * @property {() => string} pattern
 * @property {(text: string, names: Record<string, string>) => string} rewrite
 */

/** @type {Rule[]} */
const RULES = [
  {
    // nanoid 3 to 5: a pool of bytes.
    markers: ['allocUnsafe('],
    pattern: () => code`! <pool> \|\| <pool>\.length < <bytes> (?:\) \{|\? \() <pool> = Buffer\.allocUnsafe\([^()]+\)(?=[^]{0,120}?(?:randomFillSync|getRandomValues)\)?\(<pool>\))`,
    rewrite: (text, { pool, bytes }) => text
      .replace('||', () => `||${RUNTIME}.needsNewPool(${pool})||`)
      .replace('Buffer.allocUnsafe(', () => `${RUNTIME}.allocatePool(${bytes},`),
  },
  {
    // nanoid 6: a pool of characters, which grows with use. A command generates exactly what it needs.
    markers: ['Wrong ID size'],
    pattern: () => code`\+ <size> > <pool>\.length(?= \) \{ (?:let|const|var) ID = Math\.max\(<next>, <size>\)[;,]? <next> = Math\.min\()`,
    rewrite: (text, { pool, next }) => text.replace(`${pool}.length`, () => `(${RUNTIME}.inCommand()?${next}=0:${pool}.length)`),
  },
  {
    // uuid 8 to 13: a pool of bytes.
    markers: ['randomFillSync'],
    pattern: () => code`\{(?= (?:if \(|return) <offset> > <pool>\.length - 16 (?:\) \{|&& \()[^{}]{0,120}?randomFillSync\)?\(<pool>\)[^{]{0,80}?<pool>\.slice\(<offset>,)`,
    rewrite: () => `{const $decreeBytes=${RUNTIME}.uuidBytes();if($decreeBytes)return $decreeBytes;`,
  },
  {
    // uuid 11 and later: the state objects of versions 1, 6 and 7.
    markers: ['.msecs'],
    pattern: () => code`<state>\.msecs(?= (?:\?\?=|\?\? \( <state>\.msecs =|\) !== null[^;]{1,80}?=) -(?:Infinity|1 / 0)[^]{1,80}?<state>\.(?:nsecs|seq)\b)`,
    rewrite: (_, { state }) => `${RUNTIME}.localObject(${state}).msecs`,
  },
  {
    // uuid 8 and 9: the variables of version 1.
    markers: ['.clockseq'],
    pattern: () => code`<options>\.node(?= \|\| <node>[^]{1,120}?\.clockseq : <clockseq>[^]{1,2500}?\.nsecs : <nsecs> \+ 1[^]{1,200}?= ID - <msecs> \+ \(ID - <nsecs>\))`,
    rewrite: (text, { node, clockseq, msecs, nsecs }) => `(${localize([msecs, nsecs, node, clockseq], '[0,0]')},${text})`,
  },
  {
    // uuid 10: the variables of versions 1 and 6.
    markers: ['.clockseq'],
    pattern: () => code`<options>\.node(?=[;,][^]{1,600}?<options>\._v6[^=]{1,40}= <node>[^]{1,80}?[^=!]= <clockseq> [;)][^]{1,2500}?\.nsecs : <nsecs> \+ 1[^]{1,200}?= ID - <msecs> \+ \(ID - <nsecs>\))`,
    rewrite: (text, { node, clockseq, msecs, nsecs }) => `(${localize([msecs, nsecs, node, clockseq], '[0,0]')},${text})`,
  },
  {
    // uuid 10: the variables of version 7.
    markers: ['.msecs'],
    pattern: () => code`\.seq : null(?=[;,] (?:let|var)? ID = <high>[;,] (?:let|var)? ID = <low>; (?:if \()?ID > <msecs> &&[^;]{1,40}?\.msecs)`,
    rewrite: (text, { high, low, msecs }) => `${text},$decreeState=${localize([high, low, msecs], '[null,null,0]')}`,
  },
];

/**
 * Applies a rule around each occurrence of a marker. Rewritten code no longer matches, so windows may overlap.
 *
 * @param {string} source
 * @param {Rule} rule
 * @param {string} marker
 */
function applyRule(source, rule, marker) {
  let pattern;
  for (let index = source.indexOf(marker); index >= 0; index = source.indexOf(marker, index + marker.length)) {
    pattern ??= new RegExp(rule.pattern(), 'g');
    const start = Math.max(0, index - WINDOW);
    const window = source.slice(start, index + WINDOW);
    const rewritten = window.replace(pattern, (text, ...rest) => rule.rewrite(text, rest.at(-1)));
    if (rewritten !== window) source = source.slice(0, start) + rewritten + source.slice(index + WINDOW);
  }
  return source;
}

/** @param {string} source */
function adaptIdLibraries(source) {
  for (const rule of RULES) {
    for (const marker of rule.markers) source = applyRule(source, rule, marker);
  }
  return source;
}

module.exports = { adaptIdLibraries };
