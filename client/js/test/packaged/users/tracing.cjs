// Prints each span as a line of JSON.
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { NodeTracerProvider, SimpleSpanProcessor } = require("@opentelemetry/sdk-trace-node");

const exporter = {
  export([span], done) {
    const { name, attributes, parentSpanContext } = span;
    console.log(JSON.stringify({ name, attributes, id: span.spanContext().spanId, parent: parentSpanContext?.spanId }));
    done({ code: 0 });
  },
};
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
new HttpInstrumentation();
// The instrumentation patches this module only when it is required, not when it is imported.
require("node:http");
