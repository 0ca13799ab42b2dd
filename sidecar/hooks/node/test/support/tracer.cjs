// Traces HTTP requests with OpenTelemetry, and keeps the spans in memory.
'use strict';

const { HttpInstrumentation } = require('@opentelemetry/instrumentation-http');
const { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } = require('@opentelemetry/sdk-trace-node');

globalThis.exporter = new InMemorySpanExporter();
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(globalThis.exporter)] });
provider.register();
new HttpInstrumentation().enable();
globalThis.tracer = provider.getTracer('test');
