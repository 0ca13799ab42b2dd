// Recognizes the code that sends traces, metrics and logs. It is expected to run in every replica, so it is not reported.
//
// These lists only decide about warnings, and may change at any time.
'use strict';

const { callerFile, captureFrames, fileOf } = require('./stack.cjs');
const { isIntermediary, isTracer, packages } = require('./tracers.cjs');

const LOGGER = packages(
  '@log4js-node', 'bunyan', 'file-stream-rotator', 'log4js', 'morgan', 'pino', 'pino-[^/]+', 'rotating-file-stream',
  'sonic-boom', 'streamroller', 'winston', 'winston-[^/]+',
);
/** Only these parts of a tracer count, because its other parts wrap the application's own requests. */
const EXPORTER = packages(
  '@opentelemetry/(?:exporter|otlp|resource-detector)-[^/]+', '@sentry/.+/transports',
  'dd-trace/.+/(?:dogstatsd.js|exporters|telemetry)', 'elastic-apm-node/lib/apm-client', 'newrelic/lib/collector',
  '@langfuse', '@posthog', 'hot-shots', 'langfuse', 'langfuse-core', 'langsmith', 'posthog-node', 'prom-client',
);
/** Code that sends for its caller. */
const HTTP_CLIENT = packages('@grpc', 'axios', 'follow-redirects', 'got', 'node-fetch', 'undici');
const STACK_DEPTH = 48;
/** OpenTelemetry's global API, and the key with which it and Sentry keep their own requests from being traced. */
const OPENTELEMETRY = Symbol.for('opentelemetry.js.api.1');
const SUPPRESS_TRACING = Symbol.for('OpenTelemetry SDK Context Key SUPPRESS_TRACING');

/** Returns whether the running code sends telemetry. */
function sendsTelemetry() {
  // This also works in a bundle, and after the exporter has left the stack.
  if (Reflect.get(globalThis, OPENTELEMETRY)?.context?.active?.()?.getValue?.(SUPPRESS_TRACING) === true) return true;
  return isSender(callerFile((file) => !isSender(file) && sendsForCaller(file), STACK_DEPTH));
}

/** @param {string} file */
function isSender(file) {
  return EXPORTER.test(file) || LOGGER.test(file);
}

/** @param {string} file */
function sendsForCaller(file) {
  return file.startsWith('node:') || HTTP_CLIENT.test(file) || isIntermediary(file) || isTracer(file);
}

/** Returns whether a logging library is on the stack. */
function writesLog() {
  return captureFrames(STACK_DEPTH, writesLog).some((frame) => LOGGER.test(fileOf(frame)));
}

module.exports = { sendsTelemetry, writesLog };
