// Lists the code that keeps the real monotonic clock, because it times something outside the command.
//
// The list is part of the stored format, from generator 5 on.
'use strict';

const { isTracer, packages } = require('./tracers.cjs');

const INFRASTRUCTURE = packages(
  // Servers, and monitors of the event loop.
  '@fastify/under-pressure', '@hapi/hapi', '@hapi/heavy', 'engine.io', 'fastify', 'ws',
  // Locks, timeouts and retries.
  'p-retry', 'p-timeout', 'piscina', 'redlock',
  // Network clients.
  '@anthropic-ai/sdk', '@aws-sdk', '@grpc', '@smithy', 'axios', 'got', 'openai', 'undici',
  // Drivers and connection pools.
  '@elastic/transport', '@redis', 'amqplib', 'cassandra-driver', 'generic-pool', 'ioredis', 'kafkajs', 'mariadb', 'mongodb',
  'mysql2', 'pg', 'pg-pool', 'postgres', 'sequelize-pool', 'tarn', 'tedious',
  // Metrics and request logs.
  'hot-shots', 'morgan', 'prom-client',
);

/** @param {string} file A path or a URL. */
function isInfrastructure(file) {
  return file.startsWith('node:') || file.startsWith(`${__dirname}/`) || INFRASTRUCTURE.test(file) || isTracer(file);
}

module.exports = { isInfrastructure };
