// Usage: pubsub.mjs ADDRESS publish TOPIC, or pubsub.mjs ADDRESS subscribe TOPIC GROUP
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

const [address, command, topic, group] = process.argv.slice(2);
const definition = loadSync(`${import.meta.dirname}/pubsub.proto`, { defaults: true, longs: String });
/** @type {import("./types/pubsub").ProtoGrpcType} */
const { vltava } = /** @type {any} */ (grpc.loadPackageDefinition(definition));
const keepalive = { "grpc.keepalive_time_ms": 5000, "grpc.keepalive_timeout_ms": 3000 };
// A retry goes to the next broker.
const roundRobin = { "grpc.service_config": JSON.stringify({ loadBalancingConfig: [{ round_robin: {} }] }) };
// One record can exceed the default limit of 4 MiB.
const options = { ...keepalive, ...roundRobin, "grpc.max_receive_message_length": 128 << 20 };
const broker = new vltava.pubsub.v1.PubSub(address, grpc.credentials.createInsecure(), options);

/** @param {grpc.ServiceError} error */
async function backOff(error) {
  const code = grpc.status[error.code];
  if (!["UNAVAILABLE", "ABORTED", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL"].includes(code)) throw error;
  console.error("retrying:", code, error.details);
  await setTimeout(500);
}

/** @param {import("./types/vltava/pubsub/v1/PublishRequest").PublishRequest} request */
async function send(request) {
  while (true) {
    const { error, response } = await new Promise((resolve) => {
      broker.publish(request, { deadline: Date.now() + 10_000 }, (error, response) => resolve({ error, response }));
    });
    if (!error) return response;
    await backOff(error);
  }
}

async function publish() {
  let response = await send({ topic }); // An empty request returns the first token.
  for await (const line of createInterface({ input: process.stdin })) {
    const [key, ...words] = line.split(" ");
    const records = [{ key: Buffer.from(key), value: Buffer.from(words.join(" ")) }];
    response = await send({ topic, records, token: response.nextToken });
    if (response.failures.length > 0) throw new Error(response.failures[0].message);
    console.log(response.results[0].partition, response.results[0].offset);
  }
}

/** @param {string} memberId */
async function subscribe(memberId) {
  const stream = broker.subscribe();
  stream.write({ join: { group, topics: [topic], memberId } });
  for await (const delivery of stream) {
    for (const record of delivery.records) {
      console.log(String(record.value ?? "")); // Process the record here.
    }
    stream.write({ acknowledge: delivery.deliveryId });
  }
}

if (command === "publish") {
  await publish();
} else {
  const memberId = crypto.randomUUID();
  while (true) await subscribe(memberId).catch(backOff);
}
