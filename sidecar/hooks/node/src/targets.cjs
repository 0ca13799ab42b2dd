// Describes where an HTTP request is meant to go, whichever client sends it and whether or not it uses a proxy.
'use strict';

const DEFAULT_PORTS = { http: 80, https: 443 };
/** The path is left raw, because `URL` would resolve its dot segments and change its escapes. */
const ABSOLUTE_URL = /^(https?):\/\/(?:[^/?#]*@)?(\[[^\]/]+\]|[^:/?#]+)(?::(\d*))?([/?][^#]*)?(?:#|$)/i;

/** @typedef {{ host: string, port: number }} Address */

/**
 * @typedef {object} Target
 * @property {'http' | 'https'} scheme
 * @property {string} host In lowercase, and without the brackets of an IPv6 address.
 * @property {number} port
 * @property {string} path With its query.
 */

/**
 * @param {string} url
 * @returns {Target | undefined}
 */
function parseTarget(url) {
  const match = ABSOLUTE_URL.exec(url);
  if (match === null) return undefined;
  const [, scheme, host, port, path = ''] = match;
  return createTarget(`${scheme.toLowerCase()}:`, host, port, path.startsWith('/') ? path : `/${path}`);
}

/**
 * @param {unknown} protocol As in a `URL`.
 * @param {unknown} host
 * @param {unknown} port
 * @param {string} path
 * @returns {Target}
 */
function createTarget(protocol, host, port, path) {
  const scheme = protocol === 'https:' ? 'https' : 'http';
  return { scheme, host: normalizeHost(host), port: Number(port || DEFAULT_PORTS[scheme]), path };
}

/** @param {unknown} host */
function normalizeHost(host) {
  return String(host).toLowerCase().replace(/^\[(.*)\]$/, '$1');
}

/** @param {Address} address */
function authorityOf({ host, port }) {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Returns the origin without a default port.
 *
 * @param {Target} target
 */
function originOf(target) {
  const authority = authorityOf(target);
  return `${target.scheme}://${target.port === DEFAULT_PORTS[target.scheme] ? authority.replace(/:\d+$/, '') : authority}`;
}

/**
 * Returns `undefined` unless the value is a valid HTTP URL.
 *
 * @param {any} resource The first argument of `fetch`.
 */
function fetchTarget(resource) {
  try {
    return parseTarget(new URL(resource?.url ?? resource).href);
  } catch {
    return undefined; // `fetch` reports it.
  }
}

/**
 * Returns headers as alternating names and values.
 *
 * @param {any} headers That, or pairs, or an object.
 * @returns {unknown[]}
 */
function headerList(headers) {
  if (Array.isArray(headers)) return Array.isArray(headers[0]) ? headers.flat() : headers;
  return (headers?.[Symbol.iterator] ? [...headers] : Object.entries(headers ?? {})).flat();
}

/**
 * @param {any} headers In a form that `headerList` accepts.
 * @param {string} name In lowercase.
 */
function hasHeader(headers, name) {
  return headerValue(headers, name) !== undefined;
}

/**
 * @param {any} headers In a form that `headerList` accepts.
 * @param {string} name In lowercase.
 */
function headerValue(headers, name) {
  const list = headerList(headers);
  const index = list.findIndex((item, index) => index % 2 === 0 && String(item).toLowerCase() === name);
  return index < 0 ? undefined : String(list[index + 1]);
}

/**
 * @param {unknown[]} list Alternating names and values.
 * @param {string[]} names In lowercase.
 */
function withoutHeaders(list, names) {
  return list.filter((_, index) => !names.includes(String(list[index - (index % 2)]).toLowerCase()));
}

module.exports = {
  authorityOf, createTarget, fetchTarget, hasHeader, headerList, headerValue, normalizeHost, originOf, parseTarget,
  withoutHeaders,
};
