// Refuses a command's use of a database driver at its entry, before the driver queues anything.
//
// A refusal at the socket is too late for these. They write in another caller's context, send again after reconnecting, or
// close a connection that reads still need.
'use strict';

const { packagePath, patch } = require('./patch.cjs');
const { refuse } = require('./refusals.cjs');
const { normalizeHost, parseTarget } = require('./targets.cjs');
const { recordingContext } = require('./traffic.cjs');

/** @typedef {import('./targets.cjs').Address} Address */
/** @typedef {(error: Error, receiver: any, args: any[], original: Function) => unknown} Fail */

const POSTGRES_PORT = 5432;
const MYSQL_PORT = 3306;
const REDIS_PORT = 6379;
const MONGODB_PORT = 27_017;
const GRPC_UNAVAILABLE = 14;

/**
 * Adapters for CommonJS files, by their path in `node_modules`.
 *
 * @type {Map<string, (exports: any) => void>}
 */
const ADAPTERS = new Map([
  ['pg/lib/client.js', guardPostgres],
  ['pg/lib/native/client.js', guardPostgres],
  ['pg-pool/index.js', guardPostgresPool],
  ['mysql2/lib/base/connection.js', guardMysql],
  ['mysql2/lib/base/pool.js', guardMysqlPool],
  ['ioredis/built/Redis.js', guardIoredis],
  ['ioredis/built/autoPipelining.js', guardAutoPipelining],
  ['@redis/client/dist/lib/client/index.js', guardNodeRedis],
  ['mongodb/lib/cmap/connection_pool.js', guardMongoPool],
  ['mongodb/lib/mongo_client.js', guardMongoClient],
  ['@grpc/grpc-js/build/src/internal-channel.js', guardGrpc],
]);

/**
 * @param {{ exports: any }} module A module that has just been evaluated.
 * @param {string} filename
 */
function guardDriver(module, filename) {
  const adapter = ADAPTERS.get(packagePath(filename));
  try {
    adapter?.(module.exports);
  } catch {
    // A version with other exports must still load. Its sockets are checked.
  }
}

/**
 * @param {any} owner
 * @param {string[]} names Those that this version lacks are skipped.
 * @param {(receiver: any, args: any[]) => Address | undefined} addressOf
 * @param {Fail} fail
 */
function guard(owner, names, addressOf, fail) {
  for (const name of names.filter((name) => typeof owner[name] === 'function')) {
    patch(owner, name, (original) => function (...args) {
      const address = recordingContext() && addressOf(this, args);
      const error = address && refuse(address);
      return error === undefined ? Reflect.apply(original, this, args) : fail(error, this, args, original);
    });
  }
}

/**
 * A Unix socket counts as `localhost`.
 *
 * @param {{ host?: string, port?: unknown, path?: string, socketPath?: string }} settings
 * @param {number} defaultPort
 */
function serverOf({ host, port, path, socketPath }, defaultPort) {
  const isLocal = !host || host.startsWith('/') || path || socketPath;
  return { host: isLocal ? 'localhost' : normalizeHost(host), port: Number(port) || defaultPort };
}

/**
 * @param {Error} error
 * @param {unknown} _receiver
 * @param {any[]} args
 */
function callBackOrReject(error, _receiver, args) {
  const callback = args.findLast((arg) => typeof arg === 'function');
  return callback === undefined ? Promise.reject(error) : process.nextTick(callback, error);
}

/** @type {Fail} */
function reject(error) {
  return Promise.reject(error);
}

/** @param {any} Client Either that of pg, or its wrapper of pg-native. */
function guardPostgres(Client) {
  const addressOf = (/** @type {any} */ client) => serverOf(client, POSTGRES_PORT);
  guard(Client.prototype, ['connect'], addressOf, callBackOrReject);
  guard(Client.prototype, ['query'], addressOf, (error, client, args) => {
    const [query] = args;
    if (typeof query?.submit !== 'function') return callBackOrReject(error, client, [query?.callback, ...args]);
    // A cursor or a stream.
    query.callback ??= args.find((arg) => typeof arg === 'function');
    process.nextTick(() => query.handleError(error, client.connection));
    return query;
  });
}

/** @param {any} Pool */
function guardPostgresPool(Pool) {
  /** @type {WeakMap<object, Address>} */
  const addresses = new WeakMap();
  guard(Pool.prototype, ['connect'], (pool) => {
    // Only a client resolves the connection string and the environment. It does not connect yet.
    if (!addresses.has(pool)) addresses.set(pool, serverOf(new pool.Client(pool.options), POSTGRES_PORT));
    return addresses.get(pool);
  }, callBackOrReject);
}

/** @param {any} Connection */
function guardMysql(Connection) {
  guard(Connection.prototype, ['addCommand'], (connection, [command]) => {
    // The socket of a new connection reports its own refusal.
    return command.constructor.name === 'ClientHandshake' ? undefined : serverOf(connection.config, MYSQL_PORT);
  }, (error, _, [command]) => {
    process.nextTick(() => (command.onResult ? command.onResult(error) : command.emit('error', error)));
    return command;
  });
}

/** @param {any} Pool */
function guardMysqlPool(Pool) {
  guard(Pool.prototype, ['getConnection'], (pool) => serverOf(pool.config.connectionConfig, MYSQL_PORT), callBackOrReject);
}

/** @param {any} client */
function ioredisServer({ isCluster, options }) {
  return isCluster ? undefined : serverOf(options.sentinels?.[0] ?? options, REDIS_PORT);
}

/** @param {any} exports */
function guardIoredis({ default: Redis }) {
  guard(Redis.prototype, ['sendCommand'], ioredisServer, (error, _, [command]) => {
    command.reject(error);
    return command.promise;
  });
  guard(Redis.prototype, ['connect'], ioredisServer, (error, client, args) => {
    // In this state, the next read's command connects.
    if (client.status === undefined || client.status === 'reconnecting') client.setStatus('wait');
    process.nextTick(() => client.silentEmit('error', error));
    return callBackOrReject(error, client, args) ?? Promise.resolve();
  });
}

/** @param {any} exports */
function guardAutoPipelining(exports) {
  guard(exports, ['executeWithAutoPipelining'], (_, [client]) => ioredisServer(client), callBackOrReject);
}

/** @param {any} exports */
function guardNodeRedis({ default: Client }) {
  const names = ['connect', 'sendCommand', '_executeMulti', '_executePipeline', 'commandsExecutor', 'multiExecutor'];
  guard(Client.prototype, names, (client) => serverOf(client.options?.socket ?? {}, REDIS_PORT), reject);
}

/** @param {any} exports */
function guardMongoPool({ ConnectionPool }) {
  guard(ConnectionPool.prototype, ['checkOut'], (pool) => serverOf(pool.options.hostAddress, MONGODB_PORT), callBackOrReject);
}

/** @param {any} exports */
function guardMongoClient({ MongoClient }) {
  guard(MongoClient.prototype, ['connect'], ({ options }) => {
    return serverOf(options.hosts[0] ?? { host: options.srvHost }, MONGODB_PORT);
  }, callBackOrReject);
}

/** @param {any} exports */
function guardGrpc({ InternalChannel }) {
  guard(InternalChannel.prototype, ['createCall'], ({ target }) => {
    return target.scheme === 'dns' ? parseTarget(`https://${target.path}`) : undefined;
  }, (error, channel, args, createCall) => {
    const call = createCall.apply(channel, args);
    call.start = (/** @type {unknown} */ _metadata, /** @type {unknown} */ listener) => {
      call.listener = listener;
      call.cancelWithStatus(GRPC_UNAVAILABLE, error.message);
    };
    return call;
  });
}

module.exports = { guardDriver };
