// Scenarios of kafkajs. Arguments: the bootstrap servers, the cluster's folder, and the program that kills and restarts its servers.
// It reads only as a member of a group. CLIENTS_SCENARIOS names the scenarios to run, with commas between them, instead of all.
"use strict";
const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { promisify } = require("node:util");
const { CompressionTypes, ConfigResourceTypes, Kafka, logLevel } = require("kafkajs");
const { version } = require("kafkajs/package.json");

const PATIENCE = 30_000;
const kafka = new Kafka({ brokers: process.argv[2].split(","), logLevel: logLevel.NOTHING });
const admin = kafka.admin();
const name = (topic) => `node-${topic}`;
const numbers = (from, to) => Array.from({ length: to - from }, (_, i) => ({ value: String(from + i), partition: 0 }));

async function create(topic) {
  await admin.createTopics({ topics: [{ topic: name(topic), numPartitions: 1, replicationFactor: 3 }], waitForLeaders: true });
  return name(topic);
}

async function produce(topic, messages, { acks = -1, compression, through = kafka, ...configs } = {}) {
  const producer = through.producer({ allowAutoTopicCreation: false, ...configs });
  await producer.connect();
  try {
    return await producer.send({ topic, messages, acks, compression });
  } finally {
    await producer.disconnect();
  }
}

// Brokers learn of changes one after the other, in Kafka too.
async function soon(what, expected, ask) {
  for (const start = Date.now(); ; ) {
    const found = await ask();
    try {
      return assert.deepEqual(found, expected, `${what}: expected ${JSON.stringify(expected)}, found ${JSON.stringify(found)}`);
    } catch (error) {
      if (Date.now() - start > PATIENCE) throw error;
    }
  }
}

const ends = async (topic) => (await admin.fetchTopicOffsets(topic)).map(({ low, high }) => `${low}-${high}`);
const listed = async (topic) => (await admin.listTopics()).includes(topic);

async function acks() {
  for (const [way, configs] of Object.entries({
    0: { acks: 0 }, 1: { acks: 1 }, all: { acks: -1 }, idempotent: { acks: -1, idempotent: true },
  })) {
    const topic = await create(`acks-${way}`);
    const answer = await produce(topic, numbers(0, 100), configs);
    if (way !== "0") assert.equal(answer[0].baseOffset, "0", `acks=${way}: acknowledged at ${answer[0].baseOffset}`);
    await soon(`acks=${way}`, ["0-100"], () => ends(topic));
  }
}

async function offsets() {
  const topic = await create("offsets");
  await produce(topic, numbers(0, 10).map((one, i) => ({ ...one, timestamp: String(1000 * (i + 1)) })));
  await soon("earliest and latest", ["0-10"], () => ends(topic));
  // What is asked for, then the first record that is as new; the library gives the end if there is none.
  for (const [asked, expected] of [[1, "0"], [5000, "4"], [5001, "5"], [10001, "10"]]) {
    const [{ offset }] = await admin.fetchTopicOffsetsByTimestamp(topic, asked);
    assert.equal(offset, expected, `at ${asked}: expected ${expected}, found ${offset}`);
  }
}

// A member of the group that is named after the topic, or of another one; `seen` gets what it reads.
async function member(topic, seen, groupId = topic, through = kafka) {
  const consumer = through.consumer({ groupId, metadataMaxAge: 1000 });
  const one = { owned: 0, close: () => consumer.disconnect() };
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => { one.owned = (payload.memberAssignment[topic] ?? []).length; });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ partition, message }) => { seen.push({ ...message, partition }); } });
  return one;
}

async function read(topic, count, through) {
  const seen = [];
  const reader = await member(topic, seen, `${topic}-${Math.random()}`, through);
  try {
    await soon(`records of ${topic}`, true, async () => {
      await new Promise((go) => setTimeout(go, 50));
      return seen.length >= count;
    });
  } finally {
    await reader.close();
  }
  return seen;
}

const texts = (messages) => messages.map(({ value }) => value.toString());

async function defaults() {
  const topic = name("defaults");
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic, messages: [{ key: "key", value: "value", headers: { h: "one" }, timestamp: "1234567890123" }] });
  await producer.disconnect();
  const [found] = await read(topic, 1);
  assert.deepEqual([found.key.toString(), found.value.toString(), found.headers.h.toString(), found.timestamp, found.offset],
    ["key", "value", "one", "1234567890123", "0"]);
}

async function compression() {
  const topic = await create("compression");
  const wanted = Array.from({ length: 100 }, (_, i) => ({ value: `${i}${" river".repeat(100)}`, partition: 0 }));
  await produce(topic, wanted, { compression: CompressionTypes.GZIP });
  assert.deepEqual(texts(await read(topic, 100)), wanted.map(({ value }) => value));
}

async function largeRecords() {
  const topic = await create("large");
  const wanted = ["a", "b", "c"].map((letter) => ({ value: letter.repeat(1_000_000), partition: 0 }));
  for (const one of wanted) await produce(topic, [one]);
  assert.ok((await read(topic, 3)).every(({ value }, i) => value.toString() === wanted[i].value), "other records came back");
}

async function recreatedTopic() {
  const topic = await create("recreated");
  await produce(topic, numbers(0, 10));
  assert.equal((await read(topic, 10)).length, 10);
  await admin.deleteTopics({ topics: [topic] });
  await soon("listed after it was deleted", false, () => listed(topic));
  await create("recreated");
  await produce(topic, numbers(100, 103));
  assert.deepEqual(texts(await read(topic, 3)), ["100", "101", "102"]);
}

async function consumerGroup() {
  const topic = name("group");
  await admin.createTopics({ topics: [{ topic, numPartitions: 4, replicationFactor: 3 }], waitForLeaders: true });
  const seen = [];
  let sent = 0;
  const goOn = async () => {
    await produce(topic, numbers(sent, sent + 200).map((one, i) => ({ ...one, partition: i % 4 })));
    sent += 200;
    await soon("records read", true, async () => {
      await new Promise((go) => setTimeout(go, 50));
      return seen.length >= sent;
    });
  };
  const owned = (...members) => soon("partitions of each", members.map((one) => 4 / members.length), async () => {
    await new Promise((go) => setTimeout(go, 50));
    return members.map((one) => one.owned);
  });
  const first = await member(topic, seen);
  await goOn();
  const second = await member(topic, seen);
  await owned(first, second);
  await goOn();
  await first.close();
  await owned(second);
  await goOn();
  await second.close();
  const third = await member(topic, seen);
  await goOn();
  await third.close();
  assert.deepEqual(texts(seen).map(Number).sort((a, b) => a - b), Array.from({ length: sent }, (_, i) => i));
}

async function leaderKilled() {
  const topic = await create("killed");
  const [folder, cluster] = process.argv.slice(3);
  const run = promisify(execFile);
  const producer = kafka.producer({ allowAutoTopicCreation: false, idempotent: true, retry: { retries: 50, maxRetryTime: 1000 } });
  await producer.connect();
  let killed, until = Infinity, sent = 0;
  try {
    while (Date.now() < until) {
      if (sent === 300) {
        run(cluster, ["kill-leader", folder, topic, "0"]).then(({ stdout }) => { killed = stdout.trim(); until = Date.now() + 2000; });
      }
      await producer.send({ topic, messages: numbers(sent, sent + 1) });
      sent += 1;
    }
    assert.deepEqual(texts(await read(topic, sent)), numbers(0, sent).map(({ value }) => value), "records, each once and in order");
  } finally {
    await producer.disconnect();
    if (killed) await run(cluster, ["restart", folder, killed]);
  }
}

// A producer with transactions. The newest one with an id takes the place of the others, with its first transaction.
async function transactional(id) {
  const producer = kafka.producer({
    transactionalId: id, idempotent: true, maxInFlightRequests: 1, allowAutoTopicCreation: false, retry: { retries: 50, maxRetryTime: 500 },
  });
  await producer.connect();
  return producer;
}

async function begin(producer, topic, value) {
  const transaction = await producer.transaction();
  // One by one: of what it sends to two leaders, the second part is lost if the first leader takes the second one's place.
  for (const partition of [0, 1]) await transaction.send({ topic, messages: [{ value, partition }] });
  return transaction;
}

async function transactions() {
  const topic = name("transactions");
  const [folder, cluster] = process.argv.slice(3);
  const run = promisify(execFile);
  await admin.createTopics({ topics: [{ topic, numPartitions: 2, replicationFactor: 3 }], waitForLeaders: true });
  const seen = [];
  const inside = (partition) => texts(seen.filter((one) => one.partition === partition));
  let reader = await member(topic, seen);
  const holds = (what, values) => soon(what, [values, values], async () => {
    await new Promise((go) => setTimeout(go, 50));
    return [inside(0), inside(1)];
  });
  const old = await transactional(topic);
  let newest = await transactional(topic);
  let killing, killed, more = 20;
  try {
    await (await begin(old, topic, "committed")).commit();
    await (await begin(old, topic, "aborted")).abort();
    await (await begin(old, topic, "committed too")).commit();
    const sent = ["committed", "committed too"];
    await holds("transactions", sent);

    const open = await begin(newest, topic, "after");
    // The reader has just been given what lies before.
    await new Promise((go) => setTimeout(go, 500));
    assert.deepEqual([inside(0), inside(1)], [sent, sent], "an open transaction is read");
    await open.commit();
    sent.push("after");
    // It asks in versions that know no error of its own for this.
    await assert.rejects(async () => (await begin(old, topic, "fenced")).commit(), { type: "INVALID_PRODUCER_EPOCH" });

    // It does not ask again how a transaction ended. Such a one may be there, and needs a new producer after it.
    const unsure = new Set();
    await reader.close(); // it can take minutes to find a new leader
    for (let i = 0; more > 0; i += 1) {
      if (i === 20) killing = run(cluster, ["kill-coordinator", folder, topic]).then(({ stdout }) => { killed = stdout.trim(); });
      if (killed) more -= 1;
      try {
        await (await begin(newest, topic, String(i))).commit();
        sent.push(String(i));
      } catch (error) {
        if (i < 20 || unsure.size > 20) throw error;
        unsure.add(String(i));
        await newest.disconnect();
        newest = await transactional(topic);
      }
    }
    seen.length = 0;
    reader = await member(topic, seen, `${topic}-after`);
    await soon("the last transaction", [sent.at(-1), sent.at(-1)], async () => {
      await new Promise((go) => setTimeout(go, 50));
      return [inside(0).at(-1), inside(1).at(-1)];
    });
    assert.deepEqual(inside(0), inside(1), "transactions are whole");
    assert.deepEqual(inside(0).filter((value) => !unsure.has(value)), sent, "committed transactions, each once and in order");
    return "tested with one `send` per partition";
  } finally {
    await Promise.all([old.disconnect(), newest.disconnect(), reader.close()]);
    await killing;
    if (killed) await run(cluster, ["restart", folder, killed]);
  }
}

async function administration() {
  assert.equal((await admin.describeCluster()).brokers.length, 3, "three brokers");
  const topic = name("admin");
  const wanted = { topic, numPartitions: 2, replicationFactor: 3, configEntries: [{ name: "retention.ms", value: "3600000" }] };
  assert.equal(await admin.createTopics({ topics: [wanted] }), true);
  assert.equal(await admin.createTopics({ topics: [wanted] }), false, "created again");
  const resource = { type: ConfigResourceTypes.TOPIC, name: topic };
  const retention = async () =>
    (await admin.describeConfigs({ resources: [{ ...resource, configNames: ["retention.ms"] }] }))
      .resources[0].configEntries.map(({ configValue }) => configValue);
  await soon("configs", ["3600000"], retention);
  await admin.alterConfigs({ resources: [{ ...resource, configEntries: [{ name: "retention.ms", value: "7200000" }] }] });
  await soon("altered configs", ["7200000"], retention);
  await admin.createPartitions({ topicPartitions: [{ topic, count: 4 }] });
  await soon("partitions", 4, async () => (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length);
  await produce(topic, numbers(0, 10));
  await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: "6" }] });
  await soon("records that are left", "6-10", async () =>
    (await admin.fetchTopicOffsets(topic)).filter(({ partition }) => partition === 0).map(({ low, high }) => `${low}-${high}`)[0]);
  await admin.deleteTopics({ topics: [topic] });
  await soon("listed after it was deleted", false, () => listed(topic));
}

// With a password, and with a certificate. The user and the password are those of tests/clients/cluster.
async function secured() {
  const topic = await create("secured");
  const file = (name) => readFileSync(`${process.argv[3]}/secured/${name}`, "utf8");
  const opened = (listener, ssl, sasl) => new Kafka({
    brokers: file(listener).split(","), ssl: { ca: file("ca.pem"), ...ssl }, sasl, logLevel: logLevel.NOTHING, retry: { retries: 1 },
  });
  const login = (password) => opened("SASL_SSL", {}, { mechanism: "scram-sha-512", username: "alice", password });
  let sent = 0;
  for (const through of [login("Moldau-430"), opened("SSL", { cert: file("admin.pem"), key: file("admin.pem") })]) {
    await produce(topic, numbers(sent, sent + 10), { through });
    sent += 10;
    assert.deepEqual(texts(await read(topic, sent, through)), numbers(0, sent).map(({ value }) => value));
  }
  await assert.rejects(() => login("wrong").admin().connect(), { name: "KafkaJSSASLAuthenticationError" });
}

const scenarios = {
  defaults, compression, acks, offsets, "large records": largeRecords, admin: administration, "recreated topic": recreatedTopic,
  "consumer group": consumerGroup, "manual assignment": "not applicable: the client requires a consumer group",
  "consumer protocol": "not applicable: the client does not support KIP-848", transactions, secured,
  "leader killed": leaderKilled,
};

async function main() {
  await admin.connect();
  const chosen = process.env.CLIENTS_SCENARIOS?.split(",") ?? Object.keys(scenarios);
  for (const [scenario, run] of Object.entries(scenarios).filter(([name]) => chosen.includes(name))) {
    let result = "ok";
    try {
      if (typeof run === "string") result = run;
      else result = ((but) => (but ? `ok: ${but}` : "ok"))(await run());
    } catch (error) {
      result = `FAILED: ${String(error.message).replace(/\s+/g, " ")}`;
      console.error(error);
      process.exitCode = 1;
    }
    console.log(["node", `kafkajs ${version}`, scenario, result].join("\t"));
  }
}

main().finally(() => process.exit()); // connections that are still tried don't hold it up
