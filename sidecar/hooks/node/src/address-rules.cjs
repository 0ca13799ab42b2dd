// Matches addresses against the rules of `decree-hook-routes`, such as `-redis:6379`, `-localhost:*` and `+localhost:8080`.
'use strict';

const { normalizeHost } = require('./targets.cjs');

/** @typedef {import('./targets.cjs').Address} Address */

const RULE = /^([-+])([^=]+):(\d+|\*)$/;
const LOOPBACK = /^(?:127(?:\.\d{1,3}){3}|0\.0\.0\.0|::1?)$/;

class AddressRules {
  /** @type {{ isDirect: boolean, host: string, port: number | undefined }[]} */
  #rules = [];

  /** @param {string[]} fields Those that are not rules are ignored. */
  constructor(fields) {
    for (const field of fields) {
      const [, sign, host, port] = RULE.exec(field) ?? [];
      if (sign === undefined) continue;
      this.#rules.push({ isDirect: sign === '-', host: canonicalHost(host), port: port === '*' ? undefined : Number(port) });
    }
  }

  /** @param {Address} address */
  leavesDirect(address) {
    const host = canonicalHost(address.host);
    return this.#rules.find((rule) => rule.host === host && (rule.port ?? address.port) === address.port)?.isDirect ?? false;
  }
}

/**
 * @param {Address} first
 * @param {Address} second
 */
function isSameAddress(first, second) {
  return first.port === second.port && canonicalHost(first.host) === canonicalHost(second.host);
}

/** @param {string} host */
function canonicalHost(host) {
  return normalizeHost(host).replace(/\.$/, '').replace(LOOPBACK, 'localhost');
}

module.exports = { AddressRules, isSameAddress };
