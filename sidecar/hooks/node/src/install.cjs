// Installs the parts of the hook.
'use strict';

const { syncBuiltinESMExports } = require('node:module');
const { hookBranches } = require('./branches.cjs');
const { hookCalls } = require('./calls.cjs');
const { hookClock } = require('./clock.cjs');
const { hookConnections } = require('./connections.cjs');
const { hookCrypto } = require('./crypto.cjs');
const { hookDirectCalls } = require('./direct-calls.cjs');
const { hookFetchCalls } = require('./fetch-calls.cjs');
const { hookHttp2 } = require('./http2.cjs');
const { hookLoaders } = require('./loaders.cjs');
const { hookMathRandom } = require('./math.cjs');
const { hookMonotonicClock } = require('./monotonic.cjs');
const { hookNodeHttp } = require('./node-http.cjs');
const { keepOptions } = require('./options.cjs');
const { hookReplies } = require('./replies.cjs');
const { hookResults } = require('./results.cjs');
const { exposeRuntime } = require('./runtime.cjs');
const { hookServers } = require('./server.cjs');
const { hookSockets } = require('./sockets.cjs');
const { hookBuiltinSqlite } = require('./sql-drivers.cjs');
const { hookStreams } = require('./streams.cjs');
const { hookTemporaryNames } = require('./temporary-names.cjs');
const { hookDeadlines } = require('./time-limits.cjs');
const { hookTimers } = require('./timers.cjs');
const { hookTelemetryCalls } = require('./traffic.cjs');
const { hookUndici } = require('./undici.cjs');
const { hookVmContexts } = require('./vm.cjs');
const { hookWrites } = require('./writes.cjs');

/** @param {string} token */
function install(token) {
  if (!exposeRuntime()) return;
  keepOptions();
  hookClock();
  hookMonotonicClock();
  hookTimers();
  hookMathRandom();
  hookCrypto();
  hookBranches();
  hookVmContexts();
  hookSockets();
  hookCalls();
  hookNodeHttp();
  hookUndici();
  hookHttp2();
  hookDirectCalls();
  hookTelemetryCalls();
  hookConnections();
  hookStreams();
  hookReplies();
  hookResults();
  hookDeadlines();
  // After `hookResults`, so that a deadline stays paused while a result waits for its turn.
  hookFetchCalls();
  hookTemporaryNames();
  hookWrites();
  hookBuiltinSqlite();
  hookLoaders();
  syncBuiltinESMExports();
  // Last, so that the probe is answered only if everything else is in place.
  hookServers(token);
}

module.exports = { install };
