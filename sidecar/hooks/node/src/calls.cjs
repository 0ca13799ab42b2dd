// Marks each call to an upstream with the command that makes it, so that the sidecar records only commands' calls.
// Barriers and a command's reads of its own class get the mark too, so that they do not wait for the caller's own handler.
//
// The header is added just before a request is sent, so a redirect cannot carry it to another server.
'use strict';

const { subscribe } = require('node:diagnostics_channel');
const { Agent, ClientRequest } = require('node:http');
const { isOwnClass } = require('./addresses.cjs');
const { patch, superOf } = require('./patch.cjs');
const { hasHeader, headerList, headerValue, withoutHeaders } = require('./targets.cjs');
const { callingContext } = require('./tracking.cjs');
const { recordingContext } = require('./traffic.cjs');

/** @typedef {import('./targets.cjs').Target} Target */
/** @typedef {Record<string, string>} Mark The headers that say who makes a call. */

const HEADER_NAME = 'decree-command';
const TASK_HEADER = 'decree-task';
const PATH_PREFIX = '/v1/upstreams/';
const BARRIER_PATH = /^\/v1\/barrier(?:\?|$)/;
const READ_HEADER = 'decree-read';
const LOOPBACK_ORIGIN = /^http:\/\/(?:127\.0\.0\.1|localhost|\[::1\])(?::\d+)?\/?$/i;
const LOOPBACK_HOST = /^(?:127\.0\.0\.1|localhost|::1)$/i;

/**
 * The marks of requests that have been created but not sent yet.
 *
 * @type {WeakMap<object, Mark>}
 */
const marks = new WeakMap();
/**
 * For each request of `node:http`, the mark that it gets if it is for the class's own address.
 *
 * @type {WeakMap<object, Mark | undefined>}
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

/**
 * @param {string} path That of a request for the sidecar or the own class.
 * @returns {Mark}
 */
function currentMark(path) {
  const command = callingContext()?.command;
  const mark = { [HEADER_NAME]: command?.isInLog ? command.position : 'none' };
  const context = isUpstreamPath(path) ? recordingContext() : undefined;
  if (context === undefined) return mark;
  return { ...mark, [TASK_HEADER]: context.generator.identity(), ...(context.command.isDetached && { 'decree-detached': '1' }) };
}

/** Returns nothing unless the running code's requests to its own class get a mark. */
function currentOwnReadMark() {
  const command = callingContext()?.command;
  return command?.isInLog && command.has('ownReads') ? { [HEADER_NAME]: command.position } : undefined;
}

/** Covers `node:http`, and so axios, got and node-fetch. */
function hookClientRequests() {
  /** @type {any} */
  const prototype = ClientRequest.prototype;
  const parent = superOf(prototype);

  // The constructor sets `Host`, so this sees who creates the request. Other code may write its body later.
  prototype.setHeader = function setHeader(/** @type {unknown[]} */ ...args) {
    if (isLocal(this) && !marks.has(this)) marks.set(this, currentMark(String(this.path)));
    if (!ownReadMarks.has(this)) ownReadMarks.set(this, currentOwnReadMark());
    return Reflect.apply(parent.setHeader, this, args);
  };

  prototype._storeHeader = function _storeHeader(/** @type {string} */ firstLine, /** @type {any} */ headers) {
    const isForApi = isLocal(this) && needsMark(String(this.path), headers);
    const mark = isForApi ? marks.get(this) ?? currentMark(String(this.path)) : ownReadMark(this, headers);
    if (mark !== undefined) {
      // An object is the request's own table of headers, which `setHeader` updates.
      if (!headers || Array.isArray(headers)) headers = markList(headerList(headers), mark);
      else for (const [name, value] of Object.entries(mark)) this.setHeader(name, value);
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
  return String(Array.isArray(headers) ? headerValue(headers, 'host') : headers?.host?.[1]);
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
  const mark = currentMark(path);
  if (!isOwnRead && !LOOPBACK_ORIGIN.test(origin)) {
    if (String(origin).startsWith('http:')) marks.set(request, mark);
    return;
  }
  // In undici 5 the headers are already text.
  request.headers = typeof headers === 'string' ? markText(headers, mark) : markList(headers, mark);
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
 * @param {Mark} mark
 */
function markList(headers, mark) {
  if (isMarked(headers, mark)) return headers;
  return [...withoutHeaders(headers, Object.keys(mark)), ...headerList(mark)];
}

/**
 * @param {string} headers Complete lines.
 * @param {Mark} mark
 */
function markText(headers, mark) {
  const lines = headers.split('\r\n').slice(0, -1);
  if (isMarked(lines.map((line) => line.split(': ', 2)), mark)) return headers;
  const others = lines.filter((line) => !Object.hasOwn(mark, line.split(':', 1)[0].toLowerCase()));
  return [...others, ...Object.entries(mark).map((pair) => pair.join(': ')), ''].join('\r\n');
}

/**
 * A routed request already has the mark, and its task may have a suffix.
 *
 * @param {unknown[]} headers
 * @param {Mark} mark
 */
function isMarked(headers, mark) {
  return TASK_HEADER in mark && Boolean(headerValue(headers, TASK_HEADER)?.startsWith(mark[TASK_HEADER]));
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

module.exports = { TASK_HEADER, currentMark, hookCalls, isForSidecar, isUpstreamCall, isUpstreamPath };
