// Stands in for the `ClientHttp2Stream` of a request that goes to the sidecar, which speaks HTTP/1.1.
'use strict';

const { ClientRequest } = require('node:http');
const { NGHTTP2_CANCEL, NGHTTP2_FLAG_END_HEADERS, NGHTTP2_NO_ERROR } = require('node:http2').constants;
const { Duplex } = require('node:stream');
const { setImmediate } = require('node:timers');
const { DetourAgent } = require('./detour-agent.cjs');
const { createError } = require('./failures.cjs');
const { STREAM_HEADER } = require('./streams.cjs');
const { headerList } = require('./targets.cjs');
const { Units } = require('./units.cjs');

/** Node.js ends a request with one of these at once, unless it is told otherwise. */
const METHODS_WITHOUT_BODY = ['DELETE', 'GET', 'HEAD'];
/** HTTP/2 forbids these. */
const CONNECTION_HEADERS = ['connection', 'keep-alive', 'transfer-encoding'];

class RoutedStream extends Duplex {
  aborted = false;
  pending = false;
  /** @type {number} */
  rstCode = NGHTTP2_NO_ERROR;
  /** @type {ClientRequest | undefined} */
  #request;
  /** @type {import('node:http').IncomingMessage | undefined} */
  #response;
  /**
   * Set if the sidecar streams the response.
   *
   * @type {Units | undefined}
   */
  #units;
  /**
   * Set once such a response has delivered its last byte.
   *
   * @type {{ error?: Error } | undefined}
   */
  #end;
  #isReading = false;

  /**
   * @param {import('node:http2').ClientHttp2Session} session
   * @param {unknown} headers
   */
  constructor(session, headers) {
    // Without a buffer, a read cannot return more than one unit.
    super({ readableHighWaterMark: 0 });
    this.session = session;
    this.sentHeaders = headers;
  }

  /** @param {Error} error */
  refuse(error) {
    setImmediate(() => this.destroy(error));
    return this;
  }

  /**
   * @param {import('./routing.cjs').Detour} detour
   * @param {string} method
   * @param {import('node:http2').ClientSessionRequestOptions} [options]
   */
  send(detour, method, { endStream = METHODS_WITHOUT_BODY.includes(method), signal } = {}) {
    detour.addedHeaders['decree-accept-stream'] = '1';
    const request = new ClientRequest({ agent: new DetourAgent(detour, 'http:'), method, signal });
    const headers = headerList(this.sentHeaders);
    for (let index = 0; index < headers.length; index += 2) {
      const [name, value] = /** @type {[string, any]} */ (headers.slice(index, index + 2));
      if (!name.startsWith(':') && value !== undefined) request.appendHeader(name, value);
    }
    this.#request = request;
    request.on('response', (response) => this.#receive(response));
    request.on('continue', () => this.emit('continue'));
    request.on('error', (error) => this.#response === undefined && this.destroy(error));
    if (endStream) this.end();
    return this;
  }

  /**
   * @param {number} milliseconds
   * @param {() => void} [listener]
   */
  setTimeout(milliseconds, listener) {
    if (listener !== undefined) this.once('timeout', listener);
    this.#request?.removeAllListeners('timeout').setTimeout(milliseconds, () => this.emit('timeout'));
    return this;
  }

  /**
   * @param {number} code
   * @param {() => void} [listener]
   */
  close(code = NGHTTP2_NO_ERROR, listener = undefined) {
    if (listener !== undefined) this.once('close', listener);
    if (this.destroyed) return;
    this.rstCode = code;
    const isFailure = code !== NGHTTP2_NO_ERROR && code !== NGHTTP2_CANCEL;
    this.destroy(isFailure ? streamError(String(code)) : undefined);
  }

  /** @type {Duplex['_write']} */
  _write(chunk, _encoding, callback) {
    const request = this.#request;
    if (request === undefined) return callback();
    if (!request.headersSent && !request.hasHeader('content-length')) request.setHeader('transfer-encoding', 'chunked');
    request.write(chunk, () => callback());
  }

  /** @type {Duplex['_final']} */
  _final(callback) {
    this.#request?.end();
    callback();
  }

  _read() {
    this.#isReading = true;
    if (this.#units === undefined) this.#response?.resume();
    else this.#finishRead();
  }

  /** @type {Duplex['_destroy']} */
  _destroy(error, callback) {
    this.#request?.destroy();
    callback(error);
  }

  /** @param {import('node:http').IncomingMessage} response */
  #receive(response) {
    this.#response = response;
    const kind = response.headers[STREAM_HEADER];
    if (typeof kind === 'string') this.#queueUnits(response, new Units(kind));
    else this.#passOn(response);
    const headers = Object.assign(Object.create(null), { ':status': response.statusCode }, response.headers);
    for (const name of CONNECTION_HEADERS) delete headers[name];
    this.emit('response', headers, NGHTTP2_FLAG_END_HEADERS);
  }

  /** @param {import('node:http').IncomingMessage} response */
  #passOn(response) {
    response.on('data', (chunk) => this.push(chunk) || response.pause());
    response.on('end', () => this.#pushEnd()).on('error', () => this.destroy(streamError('NGHTTP2_INTERNAL_ERROR')));
  }

  /**
   * @param {import('node:http').IncomingMessage} response
   * @param {Units} units
   */
  #queueUnits(response, units) {
    this.#units = units;
    // A broken response discards its buffer, so this takes the bytes from the parser.
    response.push = (chunk) => {
      if (chunk === null) this.#endUnits({});
      else units.add(chunk);
      this.#finishRead();
      return true;
    };
    response.on('error', () => {
      this.#endUnits({ error: streamError('NGHTTP2_INTERNAL_ERROR') });
      this.#finishRead();
    });
  }

  /** @param {{ error?: Error }} end */
  #endUnits(end) {
    this.#end ??= end;
    this.#units?.completeUnit();
  }

  /** Each unit gets its own turn of the event loop, whether or not it had to be waited for. */
  #finishRead() {
    if (!this.#isReading) return;
    const unit = this.#units?.take();
    const end = this.#end;
    if (unit === undefined && end === undefined) return;
    this.#isReading = false;
    setImmediate(() => {
      if (unit !== undefined) this.push(unit);
      else if (end?.error === undefined) this.#pushEnd();
      else this.destroy(end.error);
    });
  }

  #pushEnd() {
    this.push(null);
    // Like a real stream, this one closes even if nothing reads its empty body.
    this.read(0);
  }
}

/** @param {string} code */
function streamError(code) {
  return createError(`Stream closed with error code ${code}`, { code: 'ERR_HTTP2_STREAM_ERROR' });
}

module.exports = { RoutedStream };
