// Adapts module sources as they load, and keeps what a module draws while it loads out of the command.
'use strict';

const fs = require('node:fs');
const Module = require('node:module');
const { CLIENT_RULES } = require('./clients.cjs');
const { ID_RULES } = require('./id-libraries.cjs');
const { patch } = require('./patch.cjs');
const { QUEUE_RULES, adaptQueueExports } = require('./queues.cjs');
const { rewrite } = require('./rewrite.cjs');
const { stackIncludes } = require('./stack.cjs');
const { noteImport, runIn } = require('./tracking.cjs');

const RULES = [...CLIENT_RULES, ...ID_RULES, ...QUEUE_RULES];
/** Allows for a few wrappers around `fs`, such as those of tracing agents. */
const LOADER_STACK_DEPTH = 6;

const decoder = new TextDecoder();

function hookLoaders() {
  patch(Module.prototype, '_compile', (compile) => function (source, filename, ...rest) {
    const result = runIn(undefined, compile, this, [adapt(source), filename, ...rest]);
    adaptQueueExports(this, String(filename));
    return result;
  });
  // Earlier versions of `registerHooks` change how CommonJS is imported, and conflict with asynchronous loaders.
  const [major, minor] = process.versions.node.split('.').map(Number);
  if (major > 24 || (major === 24 && minor >= 16)) registerLoadHook();
  else hookModuleReads();
}

function registerLoadHook() {
  /** @type {any} */ (Module).registerHooks({
    /** @type {(url: string, context: object, next: Function) => unknown} */
    load(url, context, next) {
      const loaded = next(url, context);
      if (!loaded.format?.startsWith('module') || !loaded.source) return loaded;
      return { ...loaded, source: adaptImport(loaded.source) };
    },
  });
}

/** Intercepts the file reads of the ES module loader. `module.register` would cost a thread in every process. */
function hookModuleReads() {
  patch(fs, 'readFileSync', (read) => function (...args) {
    const content = Reflect.apply(read, this, args);
    return isModuleRead(args) ? adaptImport(content) : content;
  });
  patch(fs.promises, 'readFile', (read) => function (...args) {
    const content = Reflect.apply(read, this, args);
    return isModuleRead(args) ? content.then(adaptImport) : content;
  });
}

/** @param {unknown[]} args */
function isModuleRead(args) {
  return args.length === 1 && args[0] instanceof URL && /\.[mc]?[jt]s$/.test(args[0].pathname)
    && stackIncludes('node:internal/modules/esm/load', LOADER_STACK_DEPTH);
}

/** @param {string | Uint8Array} content */
function adaptImport(content) {
  noteImport();
  const source = typeof content === 'string' ? content : decoder.decode(content);
  const adapted = adapt(source);
  return adapted === source ? content : Buffer.from(adapted);
}

/** @param {string} source */
function adapt(source) {
  return typeof source === 'string' ? rewrite(source, RULES) : source;
}

module.exports = { hookLoaders };
