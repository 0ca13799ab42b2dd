// Replaces built-in functions without changing how they look to the application.
'use strict';

/**
 * Replaces `owner[name]`. The replacement gets the original's name, length and other own properties, such as
 * `util.promisify.custom`.
 *
 * @param {any} owner
 * @param {string | symbol} name
 * @param {(original: any) => (this: any, ...args: any[]) => unknown} wrap
 */
function patch(owner, name, wrap) {
  const original = owner[name];
  const replacement = wrap(original);
  for (const key of Reflect.ownKeys(original)) {
    if (key === 'arguments' || key === 'caller') continue;
    Reflect.defineProperty(replacement, key, Reflect.getOwnPropertyDescriptor(original, key) ?? {});
  }
  owner[name] = replacement;
}

/**
 * Returns what a new method of `prototype` should call: a tracer's earlier wrapper, or else the inherited method.
 *
 * @param {object} prototype
 */
function superOf(prototype) {
  return Object.create(Object.getPrototypeOf(prototype), Object.getOwnPropertyDescriptors(prototype));
}

/**
 * undici and Node.js keep state and inner methods under symbols that they do not export.
 *
 * @param {object} owner
 * @param {string} description
 */
function findSymbol(owner, description) {
  return Object.getOwnPropertySymbols(owner).find((symbol) => symbol.description === description);
}

/**
 * @param {any} owner
 * @param {string} description
 */
function symbolValue(owner, description) {
  const key = findSymbol(owner, description);
  return key && owner[key];
}

/**
 * Returns the path of a module's file within the innermost `node_modules`.
 *
 * @param {string} filename
 */
function packagePath(filename) {
  return filename.slice(filename.lastIndexOf('/node_modules/') + '/node_modules/'.length);
}

module.exports = { findSymbol, packagePath, patch, superOf, symbolValue };
