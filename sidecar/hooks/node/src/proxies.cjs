// Finds the proxy that a client would have used for a request, so that the sidecar can use it instead.
'use strict';

const { symbolValue } = require('./patch.cjs');
const { authorityOf, headerValue, normalizeHost, originOf } = require('./targets.cjs');

/**
 * Proxy agents share no interface, but all keep a setting such as `proxy` or `proxyEnv`.
 *
 * @param {any} agent An agent of `node:http`.
 */
function isProxyAgent(agent) {
  return Object.entries({ ...agent, ...agent.options }).some(([name, value]) => /proxy/i.test(name) && value);
}

/**
 * Knows Node.js's own setting, and the agents of proxy-agent, http(s)-proxy-agent, hpagent and tunnel.
 *
 * @param {any} agent An agent of `node:http`.
 * @param {import('./targets.cjs').Target} target
 */
function agentProxy(agent, target) {
  if (!agent) return undefined;
  const builtin = symbolValue(agent, 'kProxyConfig');
  if (builtin) return builtin.shouldUseProxy(target.host, target.port) ? proxyUrl(builtin.href, builtin.auth) : undefined;
  if (typeof agent.getProxyForUrl === 'function') return proxyUrl(agent.getProxyForUrl(`${originOf(target)}${target.path}`));
  const proxy = agent.proxy ?? agent.proxyOptions;
  if (!proxy || proxy instanceof URL || typeof proxy === 'string') return proxyUrl(proxy);
  // Only the settings of a SOCKS proxy have a type.
  if (proxy.type !== undefined) return undefined;
  const authority = authorityOf({ host: normalizeHost(proxy.hostname ?? proxy.host), port: proxy.port || 80 });
  const credentials = proxy.auth ?? proxy.proxyAuth;
  const authorization = credentials ? `Basic ${Buffer.from(String(credentials)).toString('base64')}` : undefined;
  return proxyUrl(`${proxy.protocol ?? 'http:'}//${authority}`, authorization);
}

/** @param {object | undefined} agent A `ProxyAgent` of undici. */
function dispatcherProxy(agent) {
  if (agent === undefined) return undefined;
  const authorization = headerValue(symbolValue(agent, 'proxy headers'), 'proxy-authorization');
  return proxyUrl(symbolValue(agent, 'proxy agent options')?.uri, authorization);
}

/**
 * Returns `http://[USER:PASSWORD@]HOST:PORT`, or `undefined` for any other kind of proxy.
 *
 * @param {unknown} address
 * @param {string} [authorization] The value of `Proxy-Authorization`.
 */
function proxyUrl(address, authorization) {
  if (!URL.canParse(String(address))) return undefined;
  const url = new URL(String(address));
  if (url.protocol !== 'http:') return undefined;
  const basic = /^Basic (\S+)$/i.exec(authorization ?? '')?.[1];
  if (basic !== undefined) {
    const [user, ...password] = Buffer.from(basic, 'base64').toString().split(':');
    url.username = encodeURIComponent(user);
    url.password = encodeURIComponent(password.join(':'));
  }
  const credentials = url.username || url.password ? `${url.username}:${url.password}@` : '';
  return `http://${credentials}${url.hostname}:${url.port || 80}`;
}

module.exports = { agentProxy, dispatcherProxy, isProxyAgent, proxyUrl };
