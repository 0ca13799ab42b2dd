// Routes the requests of `node:http` and `node:https`, and so of axios, got and node-fetch, and reports the direct ones.
//
// A routed request keeps its host, path and headers for the application. Only its agent and the bytes that it sends change.
'use strict';

const http = require('node:http');
const https = require('node:https');
const { connect } = require('node:net');
const { urlToHttpOptions } = require('node:url');
const { directRequest, whileConnecting } = require('./direct-calls.cjs');
const { patch } = require('./patch.cjs');
const { findDetour } = require('./routing.cjs');
const { createTarget, hasHeader, parseTarget } = require('./targets.cjs');

/** Connects one request to the sidecar, without TLS. */
class DetourAgent extends http.Agent {
  /**
   * @param {import('./routing.cjs').Detour} detour
   * @param {string} protocol A request refuses an agent for another protocol than its own.
   */
  constructor(detour, protocol) {
    super();
    this.detour = detour;
    this.protocol = protocol;
    this.defaultPort = protocol === 'https:' ? 443 : 80;
  }

  /**
   * Passes on the socket once it is connected, like one from a pool. Clients would otherwise wait for a TLS handshake.
   *
   * @param {unknown} _options
   * @param {(error: Error | null, socket?: any) => void} [callback]
   * @returns {any}
   */
  createConnection(_options, callback = () => {}) {
    const { host, port } = this.detour.target;
    const socket = connect({ host, port, noDelay: true }, () => callback(null, socket.off('error', callback)));
    socket.once('error', callback);
  }
}

function hookNodeHttp() {
  for (const name of ['get', 'request']) {
    patch(http, name, (start) => coverRequests(start, 'http:'));
    patch(https, name, (start) => coverRequests(start, 'https:'));
  }
  patch(http.ClientRequest.prototype, '_storeHeader', (storeHeader) => function (firstLine, headers) {
    if (!(this.agent instanceof DetourAgent)) return storeHeader.call(this, firstLine, headers);
    const { detour } = this.agent;
    // An object is the request's own table of headers, whose values are pairs.
    const list = Array.isArray(headers) ? headers : Object.values(headers ?? {});
    return storeHeader.call(this, `${this.method} ${detour.target.path} HTTP/1.1\r\n`, detour.headers(list));
  });
}

/** @param {any} request A `ClientRequest`. */
function sentPath(request) {
  return request.agent instanceof DetourAgent ? request.agent.detour.target.path : request.path;
}

/**
 * @param {(...args: unknown[]) => http.ClientRequest} start
 * @param {string} defaultProtocol
 * @returns {(this: unknown, ...args: any[]) => unknown}
 */
function coverRequests(start, defaultProtocol) {
  return function (...args) {
    const options = mergeOptions(args);
    if (options === undefined) return start.apply(this, args);
    const protocol = options.protocol || defaultProtocol;
    const agent = options.agent ?? (protocol === 'https:' ? https : http).globalAgent;
    if (options.socketPath || agent.options?.socketPath) return start.apply(this, args);

    const method = String(options.method).toUpperCase();
    const path = String(options.path || '/');
    // A request for a proxy has the whole URL as its path.
    const proxied = parseTarget(path);
    const port = options.port || options.defaultPort;
    const target = proxied ?? createTarget(protocol, options.hostname || options.host || 'localhost', port, path);
    const leavesHttp = method === 'CONNECT' || hasHeader(options.headers, 'upgrade');
    const detour = leavesHttp ? undefined : findDetour(target, () => proxied !== undefined || isProxyAgent(agent));
    if (detour === undefined) directRequest(method, target)?.();
    else args = withAgent(args, new DetourAgent(detour, protocol));

    /** @type {http.ClientRequest | undefined} */
    let request;
    return whileConnecting(() => !request?.socket && !request?.destroyed, () => (request = start.apply(this, args)));
  };
}

/**
 * Returns `undefined` for an invalid URL, which Node.js reports.
 *
 * @param {any[]} args A URL, options and a callback. Each is optional.
 * @returns {Record<string, any> | undefined}
 */
function mergeOptions([first, second]) {
  if (!isUrl(first)) return { ...first };
  try {
    return { ...urlToHttpOptions(typeof first === 'string' ? new URL(first) : first), ...second };
  } catch {
    return undefined;
  }
}

/**
 * The result of `url.parse` counts as options.
 *
 * @param {any} value
 */
function isUrl(value) {
  if (typeof value === 'string') return true;
  return Boolean(value?.href && value.protocol && value.auth === undefined && value.path === undefined);
}

/**
 * @param {any[]} args
 * @param {DetourAgent} agent
 */
function withAgent(args, agent) {
  const index = isUrl(args[0]) ? 1 : 0;
  if (typeof args[index] === 'function') return args.toSpliced(index, 0, { agent });
  return args.toSpliced(index, 1, { ...args[index], agent });
}

/**
 * Proxy agents share no interface, but all keep a setting such as `proxy` or `proxyEnv`. Any other agent is left alone,
 * because it may lead to the sidecar's Unix socket.
 *
 * @param {any} agent
 */
function isProxyAgent(agent) {
  return Object.entries({ ...agent, ...agent.options }).some(([name, value]) => /proxy/i.test(name) && value);
}

module.exports = { hookNodeHttp, sentPath };
