// Decides which HTTP requests go to the sidecar instead of where their client would send them.
//
// From generator 7 on, that is a command's request for a URL under the prefix of a recorded upstream. It is also any
// request that names the sidecar, but that its client would send to a proxy.
'use strict';

const { currentMark, isForSidecar } = require('./calls.cjs');
const { authorityOf, headerList, originOf, parseTarget } = require('./targets.cjs');
const { currentContext } = require('./tracking.cjs');

/** @typedef {import('./targets.cjs').Target} Target */

const ROUTES_HEADER = 'decree-hook-routes';
const REPLACED_HEADERS = new Set([
  'decree-accept-stream', 'decree-command', 'decree-origin', 'host', 'proxy-authorization', 'proxy-connection',
]);

/**
 * @typedef {object} Routes
 * @property {Target} sidecar
 * @property {{ name: string, origin: string, path: string }[]} prefixes The longest is first.
 */

/** A request's way to the sidecar. */
class Detour {
  #headers;

  /**
   * @param {Target} target The request for the sidecar.
   * @param {string} [origin] That of the URL which the application asked for, if it is another one.
   */
  constructor(target, origin) {
    this.target = target;
    this.#headers = ['host', authorityOf(target), 'decree-command', currentMark()];
    if (origin !== undefined) this.#headers.push('decree-origin', origin);
  }

  /**
   * Returns the headers to send, as alternating names and values.
   *
   * @param {unknown} headers The application's.
   */
  headers(headers) {
    const list = headerList(headers);
    const kept = list.filter((_, index) => !REPLACED_HEADERS.has(String(list[index - (index % 2)]).toLowerCase()));
    return [...this.#headers, ...kept];
  }
}

/**
 * Consecutive commands nearly always have the same routes.
 *
 * @type {{ value: string, routes: Routes | undefined } | undefined}
 */
let latest;

/** @param {string} value That of `ROUTES_HEADER`. */
function parseRoutes(value) {
  if (latest?.value !== value) {
    const [address, ...fields] = value.split(' ');
    const sidecar = parseTarget(`http://${address}`);
    const prefixes = fields.flatMap(parsePrefix).sort((first, second) => second.path.length - first.path.length);
    latest = { value, routes: sidecar && { sidecar, prefixes } };
  }
  return latest.routes;
}

/** @param {string} field */
function parsePrefix(field) {
  const separator = field.indexOf('=');
  const prefix = parseTarget(field.slice(separator + 1));
  if (separator < 1 || prefix === undefined) return [];
  return [{ name: field.slice(0, separator), origin: originOf(prefix), path: prefix.path.replace(/\/$/, '') }];
}

/**
 * Returns the detour of a request that the running command's routes cover.
 *
 * @param {Target} target
 */
function findRoute(target) {
  const routes = currentContext()?.command.routes;
  if (routes === undefined) return undefined;
  const origin = originOf(target);
  const prefix = routes.prefixes.find((prefix) => prefix.origin === origin && isUnder(target.path, prefix.path));
  if (prefix === undefined) return undefined;
  return new Detour({ ...routes.sidecar, path: `/v1/upstreams/${prefix.name}${target.path.slice(prefix.path.length)}` }, origin);
}

/**
 * @param {string} path
 * @param {string} prefix
 */
function isUnder(path, prefix) {
  return path.startsWith(prefix) && /^(?:[/?]|$)/.test(path.slice(prefix.length));
}

/**
 * Returns `undefined` if the client should send the request as usual.
 *
 * @param {Target} target
 * @param {() => boolean} usesProxy
 */
function findDetour(target, usesProxy) {
  if (!isForSidecar(target)) return findRoute(target);
  return usesProxy() ? new Detour(target) : undefined;
}

module.exports = { Detour, ROUTES_HEADER, findDetour, findRoute, parseRoutes };
