// Routes the requests of every copy of undici, including the one behind `fetch`, and reports the direct ones.
//
// Every dispatcher, such as an agent, a pool or a proxy agent, passes its requests on to a `Client`, which has one
// connection. A routed request is handed to a new client for the sidecar instead, before the first one connects.
'use strict';

const { subscribe } = require('node:diagnostics_channel');
const EventEmitter = require('node:events');
const { leadsToUnixSocket, undiciSockets } = require('./connections.cjs');
const { directRequest } = require('./direct-calls.cjs');
const { findSymbol, patch, symbolValue } = require('./patch.cjs');
const { isUnixSocket } = require('./peers.cjs');
const { dispatcherProxy } = require('./proxies.cjs');
const { refuseTunnel } = require('./refusals.cjs');
const { findDetour } = require('./routing.cjs');
const { originOf, parseTarget } = require('./targets.cjs');
const { whileConnecting } = require('./traffic.cjs');
const { dispatchWithLimits } = require('./undici-limits.cjs');

/** An error message in the source of each proxy agent's class. Unlike the class's name, it survives minifying. */
const PROXY_AGENT = /Proxy \S+ is mandatory/;
/** The sidecar limits a call by the upstream's timeout, which may be longer than undici's. */
const SIDECAR_OPTIONS = { bodyTimeout: 0, headersTimeout: 0 };

/** @type {WeakSet<object>} */
const coveredPrototypes = new WeakSet();
/**
 * The origin of each client that has had a request.
 *
 * @type {WeakMap<object, string>}
 */
const origins = new WeakMap();
/**
 * The proxy agent that has created a dispatcher. It does that while it dispatches a request.
 *
 * @type {WeakMap<object, object>}
 */
const proxyAgents = new WeakMap();
/** @type {object | undefined} */
let activeProxyAgent;
/**
 * Whether each client's connections lead to a Unix socket, once that has mattered.
 *
 * @type {WeakMap<object, boolean>}
 */
const unixClients = new WeakMap();
/**
 * For each direct request that has not been sent yet, the function that reports it.
 *
 * @type {WeakMap<object, (() => void) | undefined>}
 */
const reports = new WeakMap();

function hookUndici() {
  // Node.js does not export its copy, and a bundle hides others. But every dispatcher is an event emitter.
  patch(EventEmitter, 'init', (init) => function (options) {
    if ('dispatch' in this) coverDispatcher(this);
    return init.call(this, options);
  });

  // Any origin may lead to a Unix socket, so a report waits for the connection.
  subscribe('undici:request:create', (/** @type {any} */ { request }) => {
    const target = targetOf(String(request.origin), request.path);
    reports.set(request, target && directRequest(request.method, target));
  });
  subscribe('undici:client:sendHeaders', (/** @type {any} */ { request, socket }) => settle(request, isUnixSocket(socket)));
  // Some releases do not publish the previous message for HTTP/2.
  subscribe('undici:request:headers', (/** @type {any} */ { request }) => settle(request, false));
  subscribe('undici:request:error', (/** @type {any} */ { request, error }) => {
    settle(request, error?.syscall === 'connect' && error.port === undefined);
  });
}

/**
 * @param {object} request
 * @param {boolean} usesUnixSocket
 */
function settle(request, usesUnixSocket) {
  if (!usesUnixSocket) reports.get(request)?.();
  reports.delete(request);
}

/**
 * @param {string} origin
 * @param {unknown} path The whole URL in a request for a proxy, and an authority in a `CONNECT`.
 */
function targetOf(origin, path) {
  const target = parseTarget(origin);
  return parseTarget(String(path)) ?? (target && { ...target, path: String(path) });
}

/** @param {object} dispatcher It is still being constructed. */
function coverDispatcher(dispatcher) {
  if (activeProxyAgent !== undefined) proxyAgents.set(dispatcher, activeProxyAgent);
  let prototype = Object.getPrototypeOf(dispatcher);
  while (prototype !== null && !coveredPrototypes.has(prototype)) {
    coveredPrototypes.add(prototype);
    if (Object.hasOwn(prototype, 'pipelining')) coverClientClass(prototype);
    else if (PROXY_AGENT.test(String(prototype.constructor))) coverProxyAgentClass(prototype);
    prototype = Object.getPrototypeOf(prototype);
  }
}

/** @param {object} prototype */
function coverProxyAgentClass(prototype) {
  patch(prototype, 'dispatch', (dispatch) => function (...args) {
    const outer = activeProxyAgent;
    activeProxyAgent ??= this;
    try {
      return Reflect.apply(dispatch, this, args);
    } finally {
      activeProxyAgent = outer;
    }
  });
}

/** @param {any} prototype */
function coverClientClass(prototype) {
  const key = findSymbol(prototype, 'dispatch');
  if (key === undefined) return;
  const Client = prototype.constructor;

  patch(prototype, key, (dispatch) => function (options, handler) {
    const target = targetOf(origins.get(this) ?? coverClient(this), options.path);
    if (target === undefined) return dispatch.call(this, options, handler);
    const sender = describeSender(this, options, target);

    /** @type {(origin: string, settings: object, changes: object) => boolean} */
    const divert = (origin, settings, changes) => {
      const client = new Client(origin, settings);
      coverClient(client);
      dispatch.call(client, { ...options, ...changes, origin }, handler);
      // This waits for the response.
      client.close(() => {});
      // The application's client is not busy.
      return true;
    };

    if (options.upgrade || options.method === 'CONNECT') {
      const refusal = refuseTunnel(options.method, target, sender.usesUnixSocket);
      if (refusal === undefined) return dispatch.call(this, options, handler);
      const connect = (/** @type {unknown} */ _, /** @type {Function} */ callback) => process.nextTick(callback, refusal);
      return divert(originOf(target), { connect }, {});
    }
    const detour = findDetour(target, sender);
    if (detour === undefined) return dispatch.call(this, options, handler);
    const send = (/** @type {object} */ changes) => divert(originOf(detour.target), SIDECAR_OPTIONS, {
      ...changes, path: detour.target.path, headers: detour.headers(options.headers),
    });
    return dispatchWithLimits(detour, this, options, send);
  });
}

/**
 * @param {any} client
 * @param {any} options Those of a request.
 * @param {import('./targets.cjs').Target} target
 * @returns {import('./routing.cjs').Sender}
 */
function describeSender(client, { method, path, signal }, target) {
  const usesProxy = () => proxyAgents.has(client) || target.path !== path;
  return {
    method,
    signal,
    usesProxy,
    proxyUrl: () => dispatcherProxy(activeProxyAgent ?? proxyAgents.get(client)),
    usesUnixSocket: () => target.scheme === 'http' && !usesProxy() && isUnixClient(client),
  };
}

/** @param {any} client */
function isUnixClient(client) {
  if (!unixClients.has(client)) {
    const { host, hostname, protocol, port } = symbolValue(client, 'url');
    const connect = () => symbolValue(client, 'connector').call(client, { host, hostname, protocol, port }, () => {});
    unixClients.set(client, leadsToUnixSocket(connect));
  }
  return unixClients.get(client) === true;
}

/**
 * Keeps a client's connections from being reported besides its requests, and returns its origin.
 *
 * @param {any} client
 */
function coverClient(client) {
  const origin = String(symbolValue(client, 'url')?.origin);
  origins.set(client, origin);
  const connectorKey = findSymbol(client, 'connector');
  if (connectorKey === undefined) return origin;

  patch(client, connectorKey, (connect) => function (options, callback) {
    let isConnecting = true;
    return whileConnecting(() => isConnecting, () => connect.call(this, options, (/** @type {any[]} */ ...results) => {
      isConnecting = false;
      if (results[1]) undiciSockets.add(results[1]);
      return callback(...results);
    }));
  });
  return origin;
}

module.exports = { hookUndici };
