// Encodes the events on standard input with the JavaScript SDK of CloudEvents: encode.cjs BINDING MODE.
// With a URL in place of both, the SDK sends them itself, with its defaults.
const { readFileSync } = require("node:fs");
const { CloudEvent, HTTP, Kafka, emitterFor, httpTransport } = require("cloudevents");

const [target, mode] = process.argv.slice(2);
const events = JSON.parse(readFileSync(0, "utf8"));

function encode(event) {
  const data = mode === "bytes" ? Buffer.from(JSON.stringify(event.data)) : event.data;
  const binding = { http: HTTP, kafka: Kafka }[target];
  const { headers, body } = binding[mode === "binary" ? mode : "structured"](new CloudEvent({ ...event, data }));
  // For Kafka's binary mode, the SDK leaves the serialization to its caller, and may leave a header undefined.
  return [headers, typeof body === "string" ? body : JSON.stringify(body)];
}

function emit(event) {
  return emitterFor(httpTransport(target))(new CloudEvent(event), { headers: { prefer: "wait" } });
}

Promise.all(events.map(mode ? encode : emit)).then((results) => console.log(JSON.stringify(results)));
