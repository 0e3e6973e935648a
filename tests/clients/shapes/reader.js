// The reader that matrix.py describes, for kafkajs. Its position is the offset that it commits.
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, logLevel } = require("kafkajs");

// It commits after every record, which is slow on a busy machine, so only a lack of progress ends it early.
const STALL_MS = 30_000;

async function main(bootstrap, fetchBytes, ...logs) {
  const ends = new Map(logs.map((log) => log.split(":")));
  const topics = [...ends.keys()];
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING });
  const groupId = `kafkajs-${fetchBytes}`;
  const consumer = kafka.consumer({ groupId, maxBytesPerPartition: Number(fetchBytes), maxWaitTimeInMs: 100 });
  const positions = new Map();
  let deadline;
  consumer.on(consumer.events.COMMIT_OFFSETS, ({ payload }) => {
    deadline = Date.now() + STALL_MS;
    for (const { topic, partitions } of payload.topics) positions.set(topic, partitions[0].offset);
  });
  await consumer.connect();
  await consumer.subscribe({ topics, fromBeginning: true });
  await consumer.run({
    // By default it commits the offset after a marker only together with the next record.
    autoCommitInterval: 0,
    eachMessage: async ({ topic, message }) => {
      console.log("record", topic, message.offset, message.value?.toString("hex") ?? "");
    },
  });
  deadline = Date.now() + STALL_MS;
  while (topics.some((topic) => positions.get(topic) !== ends.get(topic)) && Date.now() < deadline) await sleep(50);
  await consumer.disconnect();
  for (const [topic, position] of positions) console.log("position", topic, position);
}

main(...process.argv.slice(2));
