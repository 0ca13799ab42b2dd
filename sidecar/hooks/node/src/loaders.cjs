// Adapts module sources as they load, and keeps what a module draws while it loads out of the command.
'use strict';

const fs = require('node:fs');
const Module = require('node:module');
const { AGENT_RULES } = require('./agents.cjs');
const { CACHE_RULES } = require('./caches.cjs');
const { CLIENT_RULES } = require('./clients.cjs');
const { guardDriver } = require('./drivers.cjs');
const { ID_RULES } = require('./id-libraries.cjs');
const { warnIfMismatched } = require('./mismatches.cjs');
const { watchNextCache } = require('./next-cache.cjs');
const { patch } = require('./patch.cjs');
const { QUEUE_RULES, adaptQueueExports } = require('./queues.cjs');
const { rewrite } = require('./rewrite.cjs');
const { ROUTE_RULES } = require('./route-rules.cjs');
const { RUNTIME } = require('./runtime.cjs');
const { SIGNER_RULES, noteSigner } = require('./signers.cjs');
const { noteSqliteImport } = require('./sql-drivers.cjs');
const { SQL_RULES } = require('./sql-rules.cjs');
const { stackIncludes } = require('./stack.cjs');
const { isTracer, noteTracer } = require('./tracers.cjs');
const { noteImport, runIn } = require('./tracking.cjs');
const { warnIfUncovered } = require('./uncovered.cjs');

const RULES = [
  ...AGENT_RULES, ...CACHE_RULES, ...CLIENT_RULES, ...ID_RULES, ...QUEUE_RULES, ...ROUTE_RULES, ...SIGNER_RULES, ...SQL_RULES,
];
/** Allows for a few wrappers around `fs`, such as those of tracing agents. */
const LOADER_STACK_DEPTH = 6;
/** Packages that work only if they load after the hook. An alias may add a version to the name. */
const ADAPTED_PACKAGE = /\/node_modules\/(?:async|async-lock|fastq|immediate|lru-cache|nanoid|p-limit|p-queue|uuid)\d*\//;

const decoder = new TextDecoder();

function hookLoaders() {
  for (const file of Object.keys(require.cache)) {
    noteFile(file);
    // A tracer that loaded first keeps its copy, and the application gets an adapted one.
    if (ADAPTED_PACKAGE.test(file)) delete require.cache[file];
  }
  patch(Module.prototype, '_compile', (compile) => function (source, filename, ...rest) {
    noteFile(String(filename));
    const result = runIn(undefined, compile, this, [adapt(source, String(filename)), filename, ...rest]);
    adaptQueueExports(this, String(filename));
    guardDriver(this, String(filename));
    watchNextCache(this, String(filename));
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
      return { ...loaded, source: adaptImport(loaded.source, url) };
    },
  });
}

/** Intercepts the file reads of the ES module loader. `module.register` would cost a thread in every process. */
function hookModuleReads() {
  patch(fs, 'readFileSync', (read) => function (...args) {
    const content = Reflect.apply(read, this, args);
    return isModuleRead(args) ? adaptImport(content, args[0]) : content;
  });
  patch(fs.promises, 'readFile', (read) => function (...args) {
    const content = Reflect.apply(read, this, args);
    return isModuleRead(args) ? content.then((/** @type {Buffer} */ source) => adaptImport(source, args[0])) : content;
  });
}

/** @param {unknown[]} args */
function isModuleRead(args) {
  return args.length === 1 && args[0] instanceof URL && /\.[mc]?[jt]s$/.test(args[0].pathname)
    && stackIncludes('node:internal/modules/esm/load', LOADER_STACK_DEPTH);
}

/** @param {string} file */
function noteFile(file) {
  noteSigner(file);
  noteTracer(file);
  warnIfUncovered(file);
}

/**
 * @param {string | Uint8Array} content
 * @param {string | URL} url
 */
function adaptImport(content, url) {
  noteFile(String(url));
  noteImport();
  const source = typeof content === 'string' ? content : decoder.decode(content);
  const adapted = adapt(source, String(url));
  return adapted === source ? content : Buffer.from(adapted);
}

/**
 * @param {string} source
 * @param {string} file
 */
function adapt(source, file) {
  if (typeof source !== 'string') return source;
  noteSqliteImport(source);
  const traced = isTracer(file) ? source.replace(/(?<![\w$.])Math\.random\(\)/g, `${RUNTIME}.tracerRandom()`) : source;
  const adapted = rewrite(traced, RULES);
  warnIfMismatched(file, adapted);
  return adapted;
}

module.exports = { adapt, hookLoaders };
