// Decides which HTTP requests go to the sidecar instead of where their client would send them.
//
// From generator 7 on, that is a command's request for a URL under the prefix of a recorded upstream. From generator 8 on,
// it is every request of a command that does not stay direct. It is also any request that names the sidecar, but that its
// client would send to a proxy.
'use strict';

const { AddressRules, isSameAddress } = require('./address-rules.cjs');
const { TASK_HEADER, currentMark, isForSidecar, isUpstreamCall } = require('./calls.cjs');
const { authorityOf, headerList, originOf, parseTarget, withoutHeaders } = require('./targets.cjs');
const { nextTask } = require('./tasks.cjs');
const { TimeLimits, deadlinesOf } = require('./time-limits.cjs');
const { callingContext } = require('./tracking.cjs');
const { needsRecord, recordingContext } = require('./traffic.cjs');
const { shareTrust } = require('./trust.cjs');

/** @typedef {import('./targets.cjs').Target} Target */

const ROUTES_HEADER = 'decree-hook-routes';
/** The upstream of the calls that no prefix covers. */
const DEFAULT_UPSTREAM = '_';
const REPLACED_HEADERS = [
  'decree-accept-stream', 'decree-command', 'decree-origin', 'host', 'proxy-authorization', 'proxy-connection',
];
/** Those, and the ones that generator 8 adds. */
const REPLACED_WHEN_RECORDING = [...REPLACED_HEADERS, 'decree-detached', 'decree-proxy', 'decree-timeout', TASK_HEADER];

/**
 * @typedef {object} Routes
 * @property {Target} sidecar
 * @property {{ name: string, origin: string, path: string }[]} prefixes The longest is first.
 * @property {AddressRules} rules
 */

/**
 * What a client knows about a request, besides its URL.
 *
 * @typedef {object} Sender
 * @property {string} method
 * @property {unknown} signal
 * @property {() => boolean} usesProxy
 * @property {() => string | undefined} proxyUrl Returns nothing for a proxy that the sidecar cannot use.
 * @property {() => boolean} [usesUnixSocket]
 */

/** A request's way to the sidecar. */
class Detour {
  /**
   * Set if the sidecar enforces the client's time limits, and may respond with `decree-error`.
   *
   * @type {TimeLimits | undefined}
   */
  limits;

  /**
   * @param {Target} target The request for the sidecar.
   * @param {Target} requested What the application asked for. This is `target` if its URL names the sidecar.
   * @param {Sender} sender
   */
  constructor(target, requested, sender) {
    this.target = target;
    this.requested = requested;
    /** @type {Record<string, string>} */
    this.addedHeaders = { host: authorityOf(target), ...currentMark(target.path) };
    const isRouted = requested !== target;
    if (isRouted) this.addedHeaders['decree-origin'] = originOf(requested);

    const context = isRouted || isUpstreamCall(target) ? recordingContext() : undefined;
    if (context === undefined) return;
    this.addedHeaders[TASK_HEADER] = context.call?.task ?? nextTask(context, sender.method, requested);
    this.limits = new TimeLimits(context.call?.deadlines ?? deadlinesOf(sender.signal));
    const proxy = isRouted ? sender.proxyUrl() : undefined;
    if (proxy !== undefined) this.addedHeaders['decree-proxy'] = proxy;
    if (requested.scheme === 'https') shareTrust();
  }

  /**
   * Returns the headers to send, as alternating names and values.
   *
   * @param {unknown} headers The application's.
   */
  headers(headers) {
    const replaced = this.limits === undefined ? REPLACED_HEADERS : REPLACED_WHEN_RECORDING;
    return [...headerList(this.addedHeaders), ...withoutHeaders(headerList(headers), replaced)];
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
    latest = { value, routes: sidecar && { sidecar, prefixes, rules: new AddressRules(fields) } };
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
 * Returns the request for the sidecar, if the running command's routes cover the target.
 *
 * @param {Target} target
 * @param {Sender['usesUnixSocket']} usesUnixSocket
 * @returns {Target | undefined}
 */
function findRoute(target, usesUnixSocket = () => false) {
  const routes = callingContext()?.command.routes;
  if (routes === undefined) return undefined;
  const origin = originOf(target);
  const prefix = routes.prefixes.find((prefix) => prefix.origin === origin && isUnder(target.path, prefix.path));
  if (prefix === undefined && (isForSidecar(target) || !needsRecord(target) || usesUnixSocket())) return undefined;
  const rest = target.path.slice(prefix?.path.length);
  return { ...routes.sidecar, path: `/v1/upstreams/${prefix?.name ?? DEFAULT_UPSTREAM}${rest}` };
}

/** @param {Target} target */
function reachesUpstream(target) {
  return isUpstreamCall(target) || findRoute(target) !== undefined;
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
 * @param {Sender} sender
 */
function findDetour(target, sender) {
  if (isForSidecar(target)) {
    const sidecar = recordingContext()?.command.routes?.sidecar;
    const handsOverLimits = sidecar !== undefined && isUpstreamCall(target) && isSameAddress(target, sidecar);
    return handsOverLimits || sender.usesProxy() ? new Detour(target, target, sender) : undefined;
  }
  const route = findRoute(target, sender.usesUnixSocket);
  return route && new Detour(route, target, sender);
}

module.exports = { Detour, ROUTES_HEADER, findDetour, parseRoutes, reachesUpstream };
