// The record browser: formats, columns, copies and downloads, the live view, and sending records again.
"use strict";
const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const { MARKUP, PHONE, Tab, suite, test } = require("./support/browser.js");
const { Cluster, until } = require("./support/cluster.js");

process.env.FONTCONFIG_FILE = path.join(__dirname, "support/fonts.conf");
const ORDER = JSON.stringify({ type: "record", name: "Order", fields: [
  { name: "customer", type: "string" },
  { name: "amount", type: { type: "bytes", logicalType: "decimal", precision: 10, scale: 2 } },
  { name: "state", type: "string" },
] });
const BASKET = `syntax = "proto3"; message Basket { repeated Item items = 1; } message Item { ${Array.from({ length: 50 }, (_, at) => `string attribute_${at} = ${at + 1};`).join(" ")} }`;
const VISIT = JSON.stringify({ type: "record", name: "Visit", fields: [
  { name: "who", type: "string" },
  ...[["int", "date"], ["int", "time-millis"], ["long", "timestamp-micros"], ["int"]].map(([type, logicalType], at) => ({ name: `n${at}`, type: { type, logicalType } })),
] });
const SCHEMAS = { 6: { schema: VISIT }, 7: { schema: ORDER }, 8: { schemaType: "PROTOBUF", schema: BASKET } };
const UNAVAILABLE_SCHEMA = 9;
const GROUP = "billing-reconciliation-eu-west";
const LARGE = `{"padding":"${"x".repeat(100_000)}","exact":12345678901234567890,"a.b":[${JSON.stringify(MARKUP)}]}`;
const BINARY = Buffer.alloc(20_000, 0xfe);

const bigEndian = (number, bytes) => Buffer.from(number.toString(16).padStart(2 * bytes, "0"), "hex");
const framed = (id, payload) => Buffer.concat([bigEndian(id, 5), payload]);
const avro = (customer, cents, state) => Buffer.concat([customer, bigEndian(cents, 3), state].map((it) => Buffer.from(it)).flatMap((it) => [Buffer.of(2 * it.length), it]));
const ORDERS = [["Ada Novak", 950, "paid"], ["Ben Okafor", 12000, "paid"], ["Chen Wei", 150000, "refunded"], ["Dana Ruiz", 48050, "paid"], ["Emil Berg", 21990, "paid"]];

const cluster = new Cluster({ voters: 1, config: `console.changes.enable = true\nconsole.cluster.name = "shop"\ngroup.initial.rebalance.delay.ms = 0` });
const producer = cluster.kafka("shop").producer();
let tab;
let page;

async function create(topic, messages, partitions = 1) {
  await cluster.cli("topics", "create", topic, "--partitions", String(partitions));
  if (messages.length) await producer.send({ topic, messages });
}

suite(async () => {
  const registry = http.createServer((request, response) => {
    const id = Number(/\/schemas\/ids\/(\d+)/.exec(request.url)?.[1]);
    response.writeHead(id === UNAVAILABLE_SCHEMA ? 503 : SCHEMAS[id] ? 200 : 404).end(JSON.stringify(SCHEMAS[id] ?? { error_code: 40403 }));
  }).listen(0, "127.0.0.1");
  await once(registry, "listening");
  cluster.config += `\nschema.registry.url = "http://127.0.0.1:${registry.address().port}"`;
  await cluster.start();
  await producer.connect();
  await create("orders", ORDERS.map((order, at) => ({ key: bigEndian(4711 + at, 8), value: framed(7, avro(...order)) })), 3);
  await create("mixed", [{ key: framed(7, avro(...ORDERS[1])), value: framed(7, avro(...ORDERS[0])), headers: { raw: Buffer.of(0xff) } }, { value: '{"state":"paid"}' }, { value: framed(7, Buffer.of(0x7e)) }]);
  await create("large", [{ key: "=1+1", value: LARGE }, { key: "-12.5", value: BINARY }, { key: "", value: null }]);
  tab = await Tab.open(cluster.console(), { viewport: { width: 1240, height: 800 } });
  ({ page } = tab);
});

const cells = (name) => page.locator(`td.${name}`).allInnerTexts();
const stored = async (topic) => (await cluster.cli("consume", topic, "--from-beginning", "--to-end", "--output", "json")).trim().split("\n").map((line) => JSON.parse(line));

async function download(format) {
  const [file] = await Promise.all([page.waitForEvent("download"), tab.press(`Download ${format}`)]);
  return fs.readFileSync(await file.path(), "utf8");
}

test("each record names its format and schema, and a broken one marks only itself", async () => {
  await tab.visit("records", { name: "mixed", start: "oldest" });
  await tab.sees(/^3 records$/);
  assert.deepEqual(await cells("format"), ["Avro #7", "JSON", "⚠ Avro #7"]);
  await page.getByLabel("Key", { exact: true }).fill((await cells("middle"))[0]);
  await tab.press("Show");
  await tab.sees("1 record with this key among 3");
});

test("a chosen format applies to lookups and searches, and decimals compare as numbers", async () => {
  await tab.visit("records", { name: "orders" });
  await page.getByLabel("Key format").selectOption("long");
  await tab.sees(/^4715$/);
  for (const [at, [customer]] of ORDERS.entries()) {
    await tab.visit("records", { name: "orders", key_format: "long", key: 4711 + at });
    await tab.sees(/^1 record with this key/, customer);
  }
  await tab.part("Search");
  await page.getByLabel("Text", { exact: true }).fill("paid");
  await page.getByLabel("JSON field", { exact: true }).fill("amount > 100");
  await tab.press("Search");
  await tab.sees(/^3 hits in all/);
  assert.deepEqual((await cells("middle")).sort(), ["4712", "4714", "4715"]);
  await page.getByRole("button", { name: /^Record \d/ }).last().click();
  await tab.shoot("console-search");
});

test("numbers that are dates and times show what they mean", async () => {
  await create("visits", [{ value: framed(6, Buffer.from("\x08😀\x02\x02\x01\x02")) }]);
  await tab.visit("records", { name: "visits" });
  await tab.press("Record 0 of partition 0");
  const notes = await page.locator(".opened .literal").evaluateAll((all) => all.map((it) => [it.innerText, it.dataset.time]));
  assert.deepEqual(notes, [["1", "1970-01-02"], ["1", "00:00:00.001"], ["-1", "1969-12-31 23:59:59.999999 UTC"], ["1", undefined]]);
});

test("schema files decode records without a registry's prefix", async () => {
  await create("bare", [{ key: Buffer.of(0x08, 42), value: avro(...ORDERS[0]) }]);
  const upload = (label, name, text) => page.getByLabel(label).setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(text) });
  await tab.visit("records", { name: "bare" });
  await page.getByLabel("Value format").selectOption("file");
  await tab.sees("Choose a .proto or .avsc file.");
  await upload("Value schema", "broken.avsc", "{");
  await page.locator(".status .bad").filter({ hasNotText: "Choose a" }).waitFor();
  await upload("Value schema", "order.avsc", ORDER);
  await tab.sees('"amount":"9.50"');
  await page.getByLabel("Key format").selectOption("file");
  await upload("Key schema", "key.proto", 'syntax = "proto3"; message Other { int32 other = 1; } message Key { int32 id = 1; }');
  await page.getByLabel("Key message").fill("Key");
  await page.keyboard.press("Enter");
  await tab.sees('{"id":42}');
  fs.writeFileSync(cluster.file("order.avsc"), ORDER);
  const named = await page.request.get(`${tab.address}api/records?topic=bare&value_format=${cluster.file("order.avsc")}`);
  assert.equal(named.status(), 400, "the node reads no file of its own");
});

test("fields become columns, also beyond the end of a truncated value", async () => {
  await tab.visit("records", { name: "large", start: "oldest" });
  for (const [field, text] of [["exact", "12345678901234567890"], ['"a.b"[0]', MARKUP]]) {
    await page.getByLabel("Field for a column").fill(field);
    await tab.press("Add column");
    await tab.sees(text);
  }
  assert.deepEqual(await cells("field"), ["12345678901234567890", MARKUP, "–", "–", "–", "–"]);
  const phone = await Tab.open(cluster.console(), { viewport: PHONE, colorScheme: "dark" });
  await phone.page.goto(page.url());
  await phone.press("Record 1 of partition 0");
  await phone.shoot("phone-columns");
  assert(await phone.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await phone.close();
  await tab.press("Remove column exact");
  await until("one column", async () => (await cells("field")).length === 3);
});

test("copies and downloads are complete and exact", async () => {
  await tab.visit("records", { name: "large", start: "oldest", columns: "exact" });
  await tab.press("Record 0 of partition 0");
  await tab.sees("Only the beginning");
  await tab.press("Copy value");
  await until("the whole value", async () => await page.evaluate(() => navigator.clipboard.readText()) === LARGE);
  const json = await download("JSON");
  assert(json.includes(`"value":${LARGE}`));
  assert.deepEqual(JSON.parse(json).slice(1).map((it) => [it.key, it.value, it.value_base64]), [["-12.5", null, BINARY.toString("base64")], ["", null, undefined]]);
  assert.deepEqual((await download("CSV")).split("\r\n").map((line) => line.replace(/^large,0,\d,[\dT:.-]+Z,/, "")), [
    "topic,partition,offset,timestamp,key,value,headers,key_format,value_format,key_schema_id,value_schema_id,exact",
    `'=1+1,"${LARGE.replaceAll('"', '""')}",[],string,json,,,12345678901234567890`,
    `-12.5,${BINARY.toString("hex")},[],string,binary,,,`,
    '"",,[],string,,,,',
    "",
  ]);
  await cluster.cli("topics", "delete-records", "large", "--partition", "0", "--before-offset", "1");
  await tab.press("Download JSON");
  await tab.sees("Record 0 of partition 0 cannot be read: it was deleted.");
});

test("the live view adds new records, pauses for an open one, and counts what it skips", async () => {
  await create("live", [], 2);
  const send = (partition, length) => producer.send({ topic: "live", messages: Array.from({ length }, () => ({ partition, value: "x" })) });
  await tab.visit("records", { name: "live" });
  await tab.press("Live");
  await send(0, 1);
  await send(1, 2);
  await tab.sees(/^3 records · waiting for new records$/);
  await tab.press("Record 0 of partition 0");
  await send(1, 250);
  await tab.sees("3 records · paused while a record is open");
  await tab.press("Record 0 of partition 0");
  await tab.sees("103 records", "150 offsets skipped");
  for (const expected of [203, 303, 403, 500]) {
    await send(0, 100);
    await tab.sees(`${expected} records`);
  }
  await tab.press("Live");
  await send(0, 1);
  await tab.sees("Show 1 newer record");
});

test("plain JSON for an Avro topic gets a warning, and a record is sent again byte for byte", async () => {
  await tab.visit("records", { name: "mixed" });
  await tab.press("Send a record");
  await tab.preview({ Value: '{"state":"paid"}' });
  await tab.sees("Recent values in this topic appear to use schema 7");
  await tab.shoot("schema-warning");
  await tab.press("Cancel");
  await tab.press("Record 0 of partition 0");
  await tab.press("Send again");
  await tab.preview();
  assert.deepEqual(await tab.dialog.locator(".warn").allInnerTexts(), []);
  await cluster.shell(await tab.copy(tab.dialog));
  await tab.apply("Send");
  const [original, , , ...copies] = (await stored("mixed")).map((record) => ({ ...record, offset: 0, timestamp_ms: 0 }));
  assert.deepEqual(copies, [original, original]);
});

test("a key is sent as a number", async () => {
  await create("numbers", []);
  await tab.visit("records", { name: "numbers" });
  await tab.press("Send a record");
  await tab.preview({ Key: "many", "Key format": { label: "Long" } });
  await tab.sees("The key cannot be encoded as long.");
  await tab.preview({ Key: 200 });
  await tab.apply("Send");
  assert.equal((await stored("numbers"))[0].key_base64, bigEndian(200, 8).toString("base64"));
});

test("__consumer_offsets is decoded, and searched by what it shows", async () => {
  const consumer = cluster.kafka("reader").consumer({ groupId: "readers" });
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  await consumer.run({ eachBatch: async () => {} });
  const worker = cluster.spawn(["work", "orders", "--group", "workers", "--", "true"]);
  const all = await until("records of both groups", async () => {
    const { records } = await (await page.request.get(`${tab.address}api/records?topic=__consumer_offsets`)).json();
    return ["offset-commit", "group-metadata", "share-state"].every((type) => records.some(({ key }) => key.text.includes(type))) && records;
  });
  worker.kill();
  for (const part of all.flatMap(({ key, value }) => [key, value ?? key])) assert.deepEqual([part.format, typeof JSON.parse(part.text)], ["consumer-offsets", "object"]);
  await tab.visit("search", { name: "__consumer_offsets", text: '"group": "readers"', json: "members[0].assignment.assigned_partitions[0].topic = orders" });
  await tab.sees(/^1 hit in all/, "group-metadata");
  await tab.visit("records", { name: "__consumer_offsets" });
  await tab.sees("offset-commit");
  await tab.shoot("consumer-offsets");
});

test("records that decode to megabytes are truncated, and none is skipped", async () => {
  await create("baskets", Array.from({ length: 4 }, () => ({ value: framed(8, Buffer.from(`\0${"\n\0".repeat(3000)}`)) })));
  await tab.visit("records", { name: "baskets" });
  await tab.sees(/^4 records$/, "There are no more records.");
  assert((await cells("long")).every((text) => text.length <= 300));
});

test("an unknown lag time, a long group name and a single replica are shown as they are", async () => {
  await create("timeless", [{ value: "x", timestamp: "-1" }]);
  await cluster.cli("groups", "reset-offsets", GROUP, "--topic", "timeless", "--to-earliest");
  for (const name of ["groups", "overview"]) {
    await tab.visit(name);
    await tab.row(GROUP).getByText("unknown").waitFor();
  }
  assert(await tab.row(GROUP).locator("td.long").evaluate((cell) => cell.offsetWidth > 200 && cell.scrollWidth <= cell.clientWidth));
  assert.match(await cluster.cli("top", "--filter", GROUP), /eu-west +1 +unknown/);
  await tab.shoot("unknown-lag");
  await tab.visit("topic", { name: "timeless" });
  await tab.sees("1 (2 with more replicas)");
});

test("an unavailable registry fails a search instead of finding nothing", async () => {
  const unavailable = framed(UNAVAILABLE_SCHEMA, avro(...ORDERS[0]));
  await create("outage", [{ key: unavailable, value: unavailable }]);
  for (const [name, params] of [["search", { text: "paid" }], ["records", { key: "any" }]]) {
    await tab.visit(name, { name: "outage", ...params });
    await page.locator(".status .bad").filter({ hasText: "registry" }).waitFor();
  }
  await tab.visit("records", { name: "outage" });
  await tab.sees(/^1 record$/, "⚠");
});
