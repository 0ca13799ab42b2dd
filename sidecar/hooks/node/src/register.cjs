// Entry point, loaded with `--require` into every Node.js process of the application's container.
// Old runtimes must be able to parse this file, so it avoids recent syntax and `node:` specifiers.
'use strict';

const fs = require('fs');
const path = require('path');

const MINIMUM_MAJOR_VERSION = 20;
const DIRECTORY = path.dirname(__dirname);

/** @returns {string} Why the hook is not installed, or an empty string if it is. */
function register() {
  if (parseInt(process.versions.node, 10) < MINIMUM_MAJOR_VERSION) {
    return `The hook needs Node.js ${MINIMUM_MAJOR_VERSION} or later, but the application runs ${process.version}.`;
  }
  let token;
  try {
    token = fs.readFileSync(path.join(DIRECTORY, 'token'), 'latin1');
  } catch (error) {
    return `The hook cannot read its token (${error}).`;
  }
  if (!/^[0-9a-fA-F]{64}$/.test(token)) {
    return "The hook's token file does not contain 64 hex digits.";
  }
  if (/--frozen-intrinsics/.test(`${process.execArgv} ${process.env.NODE_OPTIONS}`)) {
    return 'The hook cannot replace Date and Math.random, because the application runs with --frozen-intrinsics.';
  }
  try {
    require('./install.cjs').install(token);
  } catch (error) {
    return `The hook failed to load (${String(error).split('\n')[0]}).`;
  }
  return '';
}

const status = register();
try {
  fs.writeFileSync(path.join(DIRECTORY, 'status', 'loaded'), status);
} catch (_) {
  // Another user may own the file. The status only explains a failed probe.
}
