// Finds and rewrites known pieces of library code.
//
// Rules match the shape of the code, not file or variable names, so they also apply to bundled and minified copies.
// A rewrite must keep line numbers, and its result must not match the rule again. A rule for a known package also
// needs an entry in `mismatches.cjs`.
'use strict';

/**
 * @typedef {object} Rule
 * @property {string} marker Literal text in or near the pattern. Finding it is much faster than matching.
 * @property {() => string} pattern A function, because most processes never need it.
 * @property {(text: string, names: Record<string, string>) => string} rewrite
 */

/** Characters on each side of a marker that the pattern is matched against. */
const WINDOW = 5_000;
const IDENTIFIER = String.raw`(?<![\w$.])[A-Za-z_$][\w$]*(?![\w$])`;
const GAP = String.raw`(?:\s|//[^\n]*\n)*`;

/**
 * Builds a regular expression's source. A space stands for optional whitespace and line comments, `ID` for any
 * identifier, and `<name>` captures an identifier or repeats that capture.
 *
 * @param {TemplateStringsArray} template
 */
function code(template) {
  const captured = new Set();
  return template.raw[0].replace(/ |\bID\b|<(\w+)>/g, (token, name) => {
    if (name === undefined) return token === ' ' ? GAP : IDENTIFIER;
    if (captured.has(name)) return String.raw`\k<${name}>(?![\w$])`;
    captured.add(name);
    return `(?<${name}>${IDENTIFIER})`;
  });
}

/**
 * @param {string} source
 * @param {Rule[]} rules
 */
function rewrite(source, rules) {
  return rules.reduce(applyRule, source);
}

/**
 * @param {string} source
 * @param {Rule} rule
 */
function applyRule(source, rule) {
  let pattern;
  for (let index = source.indexOf(rule.marker); index >= 0; index = source.indexOf(rule.marker, index + 1)) {
    pattern ??= new RegExp(rule.pattern(), 'g');
    const start = Math.max(0, index - WINDOW);
    const window = source.slice(start, index + WINDOW);
    const rewritten = window.replace(pattern, (text, ...rest) => rule.rewrite(text, rest.at(-1)));
    if (rewritten !== window) source = source.slice(0, start) + rewritten + source.slice(index + WINDOW);
  }
  return source;
}

module.exports = { code, rewrite };
