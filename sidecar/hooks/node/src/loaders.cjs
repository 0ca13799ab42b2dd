// Adapts module sources as they load, and keeps what a module draws while it loads out of the command.
'use strict';

const fs = require('node:fs');
const Module = require('node:module');
const { adaptIdLibraries } = require('./id-libraries.cjs');
const { patch } = require('./patch.cjs');
const { stackIncludes } = require('./stack.cjs');
const { noteImport, runIn } = require('./tracking.cjs');

/** Allows for a few wrappers around `fs`, such as those of tracing agents. */
const LOADER_STACK_DEPTH = 6;

function hookLoaders() {
  patch(Module.prototype, '_compile', (compile) => function (source, ...rest) {
    return runIn(undefined, compile, this, [adapt(source), ...rest]);
  });
  hookModuleReads();
}

/**
 * Intercepts the file reads of the ES module loader. `module.register` would cost a thread in every process.
 */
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

/** @param {Buffer} content */
function adaptImport(content) {
  noteImport();
  const source = content.toString();
  const adapted = adapt(source);
  return adapted === source ? content : Buffer.from(adapted);
}

/** @param {string} source */
function adapt(source) {
  return typeof source === 'string' ? adaptIdLibraries(source) : source;
}

module.exports = { hookLoaders };
