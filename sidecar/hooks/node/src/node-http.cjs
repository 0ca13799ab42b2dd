// Routes the requests of `node:http` and `node:https`, and so of axios, got and node-fetch, and reports the direct ones.
//
// A routed request keeps its host, path and headers for the application. Only its agent and the bytes that it sends change.
'use strict';

const http = require('node:http');
const https = require('node:https');
const { urlToHttpOptions } = require('node:url');
const { coveredRequests } = require('./connections.cjs');
const { DetourAgent, RefusingAgent } = require('./detour-agent.cjs');
const { directRequest } = require('./direct-calls.cjs');
const { patch } = require('./patch.cjs');
const { agentProxy, isProxyAgent, proxyUrl } = require('./proxies.cjs');
const { refuseTunnel } = require('./refusals.cjs');
const { findDetour } = require('./routing.cjs');
const { createTarget, hasHeader, headerValue, originOf, parseTarget } = require('./targets.cjs');
const { whileConnecting } = require('./traffic.cjs');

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
  patch(http.Agent.prototype, 'addRequest', (addRequest) => function (request, ...rest) {
    return addRequest.call(request.agent instanceof DetourAgent ? request.agent : this, request, ...rest);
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

    const method = String(options.method || 'GET').toUpperCase();
    const path = String(options.path || '/');
    // A request for a proxy has the whole URL as its path.
    const proxied = parseTarget(path);
    const port = options.port || options.defaultPort;
    const server = createTarget(protocol, options.hostname || options.host || 'localhost', port, path);
    const target = proxied ?? server;
    const leavesHttp = method === 'CONNECT' || hasHeader(options.headers, 'upgrade');
    const refusal = leavesHttp ? refuseTunnel(method, target) : undefined;
    if (refusal !== undefined) return start.apply(this, withAgent(args, new RefusingAgent(refusal, protocol)));

    const detour = leavesHttp ? undefined : findDetour(target, {
      method,
      signal: options.signal,
      usesProxy: () => proxied !== undefined || isProxyAgent(agent),
      proxyUrl: () => {
        if (proxied === undefined) return agentProxy(agent, target);
        return proxyUrl(originOf(server), headerValue(options.headers, 'proxy-authorization'));
      },
    });
    if (detour === undefined) directRequest(method, target)?.();
    else args = withAgent(args, new DetourAgent(detour, protocol, options.agent));
    // Any connection besides that to the sidecar must be refused.
    if (detour?.limits !== undefined) return start.apply(this, args);

    /** @type {http.ClientRequest | undefined} */
    let request;
    whileConnecting(() => !request?.socket && !request?.destroyed, () => coveredRequests.add(request = start.apply(this, args)));
    return request;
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
 * @param {http.Agent} agent
 */
function withAgent(args, agent) {
  const index = isUrl(args[0]) ? 1 : 0;
  if (typeof args[index] === 'function') return args.toSpliced(index, 0, { agent });
  return args.toSpliced(index, 1, { ...args[index], agent });
}

module.exports = { hookNodeHttp, sentPath };
