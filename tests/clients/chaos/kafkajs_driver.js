// Calls KafkaJS on behalf of the chaos tool. tests/chaos/src/clients/session.rs defines the protocol.
"use strict";

const fs = require("node:fs");
const net = require("node:net");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const POLL_MS = 200;
// The default of five retries covers about ten seconds, where the other libraries wait for two minutes.
const RETRY = { retries: 60, maxRetryTime: 2000 };
// The records of one call, if the sends overlap.
const RECORDS_PER_SEND = 2;
// After these errors of a leader change, KafkaJS can lose or duplicate the records of overlapping sends with any broker.
// NOT_ENOUGH_REPLICAS is not among them, because it is how a broker asks for a retry on purpose.
const LEADER_CHANGE = /^Failed to send messages: .*(not the leader|no leader|does not host|connection)/i;

function describe(error) {
  return `${error.name}: ${error.type ?? error.cause?.type ?? ""} ${error.message}`.replaceAll("\n", " ");
}

// KafkaJS partitions a record again for each retry. After partitions were added, that stores it in two of them, and the next record
// is dropped as a duplicate because it reuses the sequence number.
function createStablePartitioner() {
  const choose = Partitioners.DefaultPartitioner();
  const chosen = new WeakMap();
  return (request) => {
    if (!chosen.has(request.message)) chosen.set(request.message, choose(request));
    return chosen.get(request.message);
  };
}

// Each method is a command.
class Session {
  lines = [];
  received = [];
  crashes = [];
  // While sends overlap: the records that wait for their call, and the results of the calls.
  overlap = null;
  hasMetLeaderChange = false;
  hasUnreliableSequences = false;

  async open(topic, ...properties) {
    const config = Object.fromEntries(properties.map((pair) => pair.split("=", 2)));
    const kafka = new Kafka({
      clientId: config["client.id"],
      brokers: config["bootstrap.servers"].split(","),
      ssl: { ca: [fs.readFileSync(config["ssl.ca.location"])] },
      // The default of one second is too short for a handshake on a busy machine.
      connectionTimeout: 30000,
      retry: RETRY,
      logLevel: process.env.VLTAVA_CLIENT_DEBUG ? logLevel.DEBUG : logLevel.WARN,
      logCreator: () => ({ log }) => {
        // The log is the only place where KafkaJS reports a retry.
        this.hasMetLeaderChange ||= LEADER_CHANGE.test(log.message);
        console.error(config["client.id"], JSON.stringify(log));
      },
    });
    if (!config["group.id"]) {
      this.createProducer = () =>
        kafka.producer({
          idempotent: true,
          maxInFlightRequests: 1,
          transactionalId: config["transactional.id"],
          createPartitioner: createStablePartitioner,
          retry: RETRY,
        });
      this.producer = this.createProducer();
      await this.producer.connect();
      return;
    }
    this.consumer = kafka.consumer({
      groupId: config["group.id"],
      metadataMaxAge: Number(config["metadata.max.age.ms"]),
      retry: RETRY,
    });
    // After most crashes, the consumer restarts itself and the application need not know.
    this.consumer.on(this.consumer.events.CRASH, ({ payload }) => payload.restart || this.crashes.push(payload.error));
    await this.consumer.connect();
    await this.consumer.subscribe({ topic, fromBeginning: true });
    await this.consumer.run({
      eachMessage: async ({ partition, message }) => {
        this.received.push(`record ${partition} ${message.offset} ${message.value.toString("base64")}`);
      },
    });
  }

  strict() {}

  "overlap-sends"() {
    this.overlap = { unsent: [], results: [] };
    this.hasMetLeaderChange = false;
  }

  async "send-keyed"(number, topic, encoded) {
    const record = { number, topic, value: Buffer.from(encoded, "base64") };
    if (!this.overlap) {
      this.lines.push(...(await this.send([record])));
    } else if (this.overlap.unsent.push(record) === RECORDS_PER_SEND) {
      this.startSend();
    }
  }

  // Returns an event for each record. The result does not say which partition a record went to.
  async send(records) {
    const messages = records.map(({ value }) => ({ key: value, value }));
    const [written] = await (this.transaction ?? this.producer).send({ topic: records[0].topic, messages });
    const offset = records.length === 1 ? written?.baseOffset : -1;
    return records.map(({ number }) => (written ? `delivered ${number} ${offset}` : `undelivered ${number} no result`));
  }

  startSend() {
    const records = this.overlap.unsent.splice(0);
    const failed = (error) => records.map(({ number }) => `undelivered ${number} ${describe(error)}`);
    this.overlap.results.push(this.send(records).catch(failed));
  }

  async flush() {
    if (!this.overlap) return;
    if (this.overlap.unsent.length > 0) this.startSend();
    const events = (await Promise.all(this.overlap.results)).flat();
    this.overlap = null;
    this.hasUnreliableSequences = this.hasMetLeaderChange;
    this.lines.push(...(this.hasMetLeaderChange ? events.map((event) => `unreliable ${event.split(" ")[1]}`) : events));
    if (!this.transaction) await this.renewSequences();
  }

  // KafkaJS may have rewound the sequence numbers of stored records, so that later ones would pass for duplicates.
  async renewSequences() {
    if (!this.hasUnreliableSequences) return;
    this.hasUnreliableSequences = false;
    await this.producer.disconnect();
    this.producer = this.createProducer();
    await this.producer.connect();
  }

  init() {}

  async begin() {
    await this.renewSequences();
    this.transaction = await this.producer.transaction();
  }

  async commit() {
    await this.transaction.commit();
  }

  async abort() {
    await this.transaction.abort();
  }

  async poll() {
    if (this.received.length === 0) await sleep(POLL_MS);
    this.lines.push(...this.received.splice(0));
    if (this.crashes.length > 0) throw this.crashes.shift();
  }

  // The consumer commits after each batch, and handles the errors of that itself.
  "commit-offsets"() {}
}

async function serve(socket) {
  const session = new Session();
  socket.on("error", (error) => console.error("session:", error.message));
  for await (const line of readline.createInterface({ input: socket })) {
    const [command, ...words] = line.split(" ");
    const method = session[command].bind(session);
    try {
      await method(...words);
      session.lines.push("ok");
    } catch (error) {
      session.lines.push(`failed ${describe(error)}`);
    }
    socket.write(`${session.lines.splice(0).join("\n")}\n`);
  }
  await (session.producer ?? session.consumer)?.disconnect();
}

const server = net.createServer({ noDelay: true }, (socket) => {
  // The tool reports a closed connection as a crash of the driver.
  serve(socket).catch(console.error).finally(() => socket.destroy());
});
server.listen(0, "127.0.0.1", () => console.log(server.address().port));
process.stdin.on("end", () => process.exit(0)).resume();
