// Tells the sidecar which certificates the application's settings make it trust, because the sidecar makes its TLS calls.
'use strict';

const { readFileSync, readdirSync, statSync } = require('node:fs');
const path = require('node:path');
const { replaceStatus } = require('./report.cjs');

const MAX_BYTES = 4 * 2 ** 20;
/** A file may also hold a private key, so only these blocks are taken from it. */
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----/g;
/** Where OpenSSL finds the system's certificates on the usual distributions. */
const SYSTEM_FILES = ['/etc/ssl/certs/ca-certificates.crt', '/etc/pki/tls/certs/ca-bundle.crt', '/etc/ssl/cert.pem'];
const SYSTEM_FLAG = /--use[-_](?:system|openssl)[-_]ca/;

let hasShared = false;

/** Call this before a routed `https` call. */
function shareTrust() {
  if (hasShared) return;
  hasShared = true;
  const certificates = new Set();
  let bytes = 0;
  for (const file of trustedFiles()) {
    for (const certificate of readCertificates(file)) {
      if (certificates.has(certificate) || bytes + certificate.length + 1 > MAX_BYTES) continue;
      certificates.add(certificate);
      bytes += certificate.length + 1;
    }
  }
  if (bytes > 0) replaceStatus('trust.pem', `${[...certificates].join('\n')}\n`);
}

function trustedFiles() {
  const { AWS_CA_BUNDLE, NODE_EXTRA_CA_CERTS, NODE_OPTIONS, NODE_USE_SYSTEM_CA, SSL_CERT_DIR, SSL_CERT_FILE } = process.env;
  const files = [NODE_EXTRA_CA_CERTS ?? '', SSL_CERT_FILE ?? '', AWS_CA_BUNDLE ?? ''];
  for (const directory of SSL_CERT_DIR?.split(path.delimiter) ?? []) files.push(...listFiles(directory));
  const usesSystem = NODE_USE_SYSTEM_CA === '1' || SYSTEM_FLAG.test(`${process.execArgv} ${NODE_OPTIONS}`);
  return usesSystem ? [...files, ...SYSTEM_FILES] : files;
}

/** @param {string} directory */
function listFiles(directory) {
  try {
    return readdirSync(directory).sort().map((name) => path.join(directory, name));
  } catch {
    return []; // OpenSSL ignores it too.
  }
}

/** @param {string} file */
function readCertificates(file) {
  try {
    return statSync(file).isFile() ? readFileSync(file, 'latin1').match(CERTIFICATE) ?? [] : [];
  } catch {
    return []; // Node.js ignores it too.
  }
}

module.exports = { shareTrust };
