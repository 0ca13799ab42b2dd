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

module.exports = { patch, superOf };
