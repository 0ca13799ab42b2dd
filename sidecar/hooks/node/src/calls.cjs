// Marks each call to an upstream with the command that makes it, so that the sidecar records only commands' calls.
// Barriers and a command's reads of its own class get the mark too, so that they do not wait for the caller's own handler.
//
// The header is added just before a request is sent, so a redirect cannot carry it to another server.
'use strict';

const { subscribe } = require('node:diagnostics_channel');
const { Agent, ClientRequest } = require('node:http');
const { isOwnClass } = require('./addresses.cjs');
const { patch, superOf } = require('./patch.cjs');
const { hasHeader, headerList } = require('./targets.cjs');
const { currentContext } = require('./tracking.cjs');

/** @typedef {import('./targets.cjs').Target} Target */

const HEADER_NAME = 'decree-command';
const HEADER_LINES = new RegExp(`(?<=^|\n)${HEADER_NAME}:.*\r\n`, 'gi');
const PATH_PREFIX = '/v1/upstreams/';
const BARRIER_PATH = /^\/v1\/barrier(?:\?|$)/;
const READ_HEADER = 'decree-read';
const LOOPBACK_ORIGIN = /^http:\/\/(?:127\.0\.0\.1|localhost|\[::1\])(?::\d+)?\/?$/i;
const LOOPBACK_HOST = /^(?:127\.0\.0\.1|localhost|::1)$/i;

/**
 * The marks of requests that have been created but not sent yet.
 *
 * @type {WeakMap<object, string>}
 */
const marks = new WeakMap();
/**
 * For each request of `node:http`, the mark that it gets if it is for the class's own address.
 *
 * @type {WeakMap<object, string | undefined>}
 */
const ownReadMarks = new WeakMap();
/**
 * The port of each such request, once its agent has it.
 *
 * @type {WeakMap<object, unknown>}
 */
const ports = new WeakMap();

function hookCalls() {
  hookClientRequests();
  // Every copy of undici publishes to these channels, including the one behind `fetch`.
  subscribe('undici:request:create', markUndiciRequest);
  subscribe('undici:client:sendHeaders', markOnUnixSocket);
}

function currentMark() {
  const command = currentContext()?.command;
  return command?.isInLog ? command.position : 'none';
}

/** Returns nothing unless the running code's requests to its own class get a mark. */
function currentOwnReadMark() {
  const command = currentContext()?.command;
  return command?.isInLog && command.has('ownReads') ? command.position : undefined;
}

/** Covers `node:http`, and so axios, got and node-fetch. */
function hookClientRequests() {
  /** @type {any} */
  const prototype = ClientRequest.prototype;
  const parent = superOf(prototype);

  // The constructor sets `Host`, so this sees who creates the request. Other code may write its body later.
  prototype.setHeader = function setHeader(/** @type {unknown[]} */ ...args) {
    if (isLocal(this) && !marks.has(this)) marks.set(this, currentMark());
    if (!ownReadMarks.has(this)) ownReadMarks.set(this, currentOwnReadMark());
    return Reflect.apply(parent.setHeader, this, args);
  };

  prototype._storeHeader = function _storeHeader(/** @type {string} */ firstLine, /** @type {any} */ headers) {
    const isMarked = isLocal(this) && needsMark(String(this.path), headers);
    const mark = isMarked ? marks.get(this) ?? currentMark() : ownReadMark(this, headers);
    if (mark !== undefined) {
      // An object is the request's own table of headers, which `setHeader` updates.
      if (headers && !Array.isArray(headers)) this.setHeader(HEADER_NAME, mark);
      else headers = markList(headerList(headers), mark);
    }
    return parent._storeHeader.call(this, firstLine, headers);
  };

  patch(Agent.prototype, 'addRequest', (addRequest) => function (request, options, ...rest) {
    if (ownReadMarks.get(request) !== undefined) ports.set(request, options?.port);
    return addRequest.call(this, request, options, ...rest);
  });
}

/**
 * @param {any} request A `ClientRequest`.
 * @param {any} headers
 */
function ownReadMark(request, headers) {
  const mark = ownReadMarks.has(request) ? ownReadMarks.get(request) : currentOwnReadMark();
  if (mark === undefined || request.protocol !== 'http:') return undefined;
  // A list of headers is final before an agent has the request. Only `Host` shows the port then.
  const port = ports.get(request) ?? /:(\d+)$/.exec(hostHeader(headers))?.[1] ?? 80;
  return isOwnClass(`${request.host}:${port}`) ? mark : undefined;
}

/** @param {any} headers A list, or a table with lowercase keys. */
function hostHeader(headers) {
  if (!Array.isArray(headers)) return String(headers?.host?.[1]);
  const list = headerList(headers);
  return String(list.find((_, index) => index % 2 === 1 && String(list[index - 1]).toLowerCase() === 'host'));
}

/** @param {any} request A `ClientRequest`. */
function isLocal({ protocol, host, socketPath, agent }) {
  return protocol === 'http:' && Boolean(LOOPBACK_HOST.test(host) || socketPath || agent?.options?.socketPath);
}

/**
 * @param {string} path
 * @param {any} headers Lines of text, a list, or a table with lowercase keys.
 */
function needsMark(path, headers) {
  if (isUpstreamPath(path) || BARRIER_PATH.test(path)) return true;
  if (typeof headers === 'string') return `\n${headers}`.toLowerCase().includes(`\n${READ_HEADER}:`);
  if (!Array.isArray(headers)) return headers?.[READ_HEADER] !== undefined;
  return hasHeader(headers, READ_HEADER);
}

/** @param {string} path */
function isUpstreamPath(path) {
  return path.startsWith(PATH_PREFIX);
}

/** @param {any} message */
function markUndiciRequest({ request }) {
  const { origin, path, headers } = request;
  const isOwnRead = currentOwnReadMark() !== undefined && isOwnOrigin(String(origin));
  if (!isOwnRead && !needsMark(path, headers)) return;
  if (!isOwnRead && !LOOPBACK_ORIGIN.test(origin)) {
    if (String(origin).startsWith('http:')) marks.set(request, currentMark());
    return;
  }
  // In undici 5 the headers are already text.
  request.headers = typeof headers === 'string' ? markText(headers, currentMark()) : markList(headers, currentMark());
}

/** @param {string} origin */
function isOwnOrigin(origin) {
  const authority = /^http:\/\/([^/]+)/i.exec(origin)?.[1];
  return authority !== undefined && isOwnClass(authority);
}

/**
 * Any origin may lead to a Unix socket. That is known only when the headers are final, so this changes their write.
 *
 * @param {any} message
 */
function markOnUnixSocket({ request, headers, socket }) {
  const mark = marks.get(request);
  if (mark === undefined || socket._handle?.constructor.name !== 'Pipe') return;
  const { write } = socket;
  socket.write = (/** @type {unknown} */ data, /** @type {unknown[]} */ ...rest) => {
    socket.write = write;
    if (typeof data === 'string' && data.startsWith(headers)) data = markText(headers, mark) + data.slice(headers.length);
    return write.call(socket, data, ...rest);
  };
}

/**
 * @param {unknown[]} headers Alternating names and values.
 * @param {string} mark
 */
function markList(headers, mark) {
  const others = headers.filter((_, index) => String(headers[index - (index % 2)]).toLowerCase() !== HEADER_NAME);
  return [...others, HEADER_NAME, mark];
}

/**
 * @param {string} headers Complete lines.
 * @param {string} mark
 */
function markText(headers, mark) {
  return `${headers.replace(HEADER_LINES, '')}${HEADER_NAME}: ${mark}\r\n`;
}

/** @param {Target} target */
function isUpstreamCall({ scheme, host, path }) {
  return scheme === 'http' && LOOPBACK_HOST.test(host) && isUpstreamPath(path);
}

/**
 * Returns whether a request's URL alone shows that it is for the sidecar.
 *
 * @param {Target} target
 */
function isForSidecar({ scheme, host, path }) {
  return scheme === 'http' && LOOPBACK_HOST.test(host) && needsMark(path, undefined);
}

module.exports = { currentMark, hookCalls, isForSidecar, isUpstreamCall, isUpstreamPath };
