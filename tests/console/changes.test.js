// Changes from the browser. Each is made by its button, and by pasting the command line of its preview into a shell.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { MARKUP, PHONE, Tab, suite, test } = require("./support/browser.js");
const { Cluster, until } = require("./support/cluster.js");

/** A shell that ran any of it would leave a file. */
const SHELL = "-x'; touch ran; '`touch ran`$(touch ran)\\ \"ř";
const GROUP = SHELL + MARKUP;

const cluster = new Cluster({ voters: 1, config: "console.changes.enable = true" });
let tab;

const topics = async () => (await tab.page.request.get(`${tab.address}api/topics`)).json().then(({ rows }) => rows.map(({ name }) => name));
const exists = async (name) => (await cluster.cli("topics", "list")).split("\n").some((line) => line.split(" ")[0] === name);
const configs = async (...owner) => Object.fromEntries((await cluster.json("configs", "describe", ...owner)).configs.map(({ name, value }) => [name, value]));
const offsets = async () => (await cluster.json("groups", "describe", "--", GROUP)).groups[0].partitions.map((at) => at.committed_offset);

/** Runs the command line of the preview in place of its button. */
async function paste() {
  await cluster.shell(await tab.copy(tab.dialog));
  assert(!fs.existsSync(cluster.file("ran")));
  await tab.press("Cancel");
}

suite(async () => {
  await cluster.start();
  await cluster.cli("topics", "create", "orders", "--partitions", "1");
  await cluster.produce("orders", Array.from({ length: 10 }, (_, at) => at));
  await cluster.cli("groups", "reset-offsets", "--topic", "orders", "--to-offset", "7", "--", GROUP);
  tab = await Tab.open(cluster.console(), { timezoneId: "Asia/Tokyo" });
});

test("a topic is created after a preview", async () => {
  for (const name of ["clicked", "-pasted"]) {
    await tab.visit("topics");
    await tab.press("Create a topic");
    await tab.preview({ Name: name, Partitions: 2, Configs: "retention.ms=2d\ncleanup.policy=compact,delete" });
    await tab.sees(`Creates topic ${name} with 2 partitions and 1 replica of each.`);
    assert(!await exists(name), "a preview changes nothing");
    await tab.shoot("create-topic");
    if (name === "-pasted") await paste();
    else await tab.apply("Create").then(() => tab.press("Close")).then(() => tab.sees(/^2 partitions$/));
    assert.deepEqual(await configs(`--topic=${name}`), { "cleanup.policy": "compact,delete", "retention.ms": "172800000" });
  }
});

test("wrong input is explained, and an edit takes the preview back", async () => {
  await tab.press("Create a topic");
  const create = tab.dialog.getByRole("button", { name: "Create" });
  for (const [values, message] of [
    [{ Name: MARKUP }, /name/],
    [{ Name: "orders" }, /exists/],
    [{ Name: "new", Replicas: 9 }, /broker/],
    [{ Replicas: 1, Configs: "retention" }, /NAME=VALUE/],
    [{ Configs: "retention.mss=1" }, /retention\.ms\b/],
  ]) {
    await tab.preview(values);
    assert.match(await tab.dialog.getByRole("alert").innerText(), message);
    assert.equal(await create.count(), 0);
  }
  await tab.preview({ Configs: "" });
  await create.waitFor();
  await tab.dialog.getByLabel("Name").fill("other");
  assert.equal(await create.count(), 0);
});

test("configs are set and cleared", async () => {
  await tab.visit("configs", { name: "orders" });
  await tab.press("Edit retention.ms");
  await tab.preview({ Value: "1d" });
  await tab.sees("may delete records", "604800000", "86400000");
  assert.deepEqual(await configs("--topic", "orders"), {});
  await tab.shoot("edit-config");
  await tab.apply("Change");
  await tab.press("Close");
  await tab.row(/^retention\.ms1 dtopic/).waitFor();
  await tab.press("Edit retention.ms");
  await tab.preview({ "Reset to default": true });
  await paste();
  await tab.press("Edit segment.bytes");
  await tab.preview({ Value: "64 MiB" });
  await paste();
  assert.deepEqual(await configs("--topic", "orders"), { "segment.bytes": "67108864" });
  await tab.visit("broker-configs", { id: 1, filter: "leader.replication.throttled.rate" });
  await tab.press("Edit leader.replication.throttled.rate");
  await tab.preview({ Value: "10MiB" });
  await tab.apply("Change");
  assert.equal((await configs("--broker", "1"))["leader.replication.throttled.rate"], "10485760");
});

test("offsets are reset, and the old ones come as a file", async () => {
  await tab.visit("group", { name: GROUP });
  await tab.press("Reset offsets");
  await tab.preview();
  await tab.sees("The group reads 7 records again.");
  assert.deepEqual(await offsets(), [7]);
  await tab.shoot("reset-offsets");
  await tab.apply("Reset");
  assert.deepEqual(await offsets(), [0]);
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.press("Save the old offsets")]);
  assert.match(download.suggestedFilename(), /^[\w-]+\.csv$/);
  assert.equal(fs.readFileSync(await download.path(), "utf8"), "orders,0,7\n");
  await tab.press("Close");
  for (const [values, offset] of [
    [{ To: { label: "Latest offset" } }, 10],
    [{ To: { label: "Shift by a number of records" }, Records: -4 }, 6],
    [{ Topic: "orders", To: { label: "An offset" }, Offset: 3 }, 3],
    [{ To: { label: "A time" }, "Time (Asia/Tokyo)": "2020-01-01T09:00" }, 0],
  ]) {
    await tab.press("Reset offsets");
    await tab.preview(values);
    assert.equal(await tab.dialog.getByRole("cell").last().innerText(), String(offset));
    if (offset === 0) await tab.sees("--to-datetime 2020-01-01T00:00:00Z");
    await paste();
    assert.deepEqual(await offsets(), [offset]);
  }
});

test("dead letters are shown, redriven at a rate, and discarded", async () => {
  const group = `queue${MARKUP}`;
  const count = async () => (await cluster.json("dead-letters", "list", "--", group)).count;
  await cluster.cli("topics", "create", "jobs", "--partitions", "1");
  await cluster.cli("topics", "create", "failed", "--partitions", "1");
  await cluster.cli("configs", "alter", `--group=${group}`, "--add-config", "errors.deadletterqueue.topic.name=failed");
  await cluster.produce("jobs", ["first"]);
  await cluster.cli("consume", "jobs", `--share-group=${group}`, "--from-beginning", "--max-messages", "1");
  // As a leader writes them, or Kafka.
  const headers = (offset) => Object.entries({ topic: "jobs", partition: 0, offset, group, "delivery.count": 5, message: `no ${MARKUP}` })
    .map(([name, value]) => ({ key: `__dlq.errors.${name}`, value: String(value) }));
  const letters = Array.from({ length: 12 }, (_, at) => JSON.stringify({ key: `key-${at}`, value: `job ${at} ${MARKUP}`, headers: headers(at) }));
  fs.writeFileSync(cluster.file("letters"), letters.join("\n"));
  await cluster.shell(`vltava --server ${cluster.servers()} produce failed --input json < letters`);

  await tab.visit("group", { name: group });
  await tab.page.getByRole("link", { name: "Dead letters" }).click();
  await tab.sees(/^12 dead letters$/, "key-11");
  await tab.shoot("dead-letters");
  await tab.page.getByRole("link", { name: "0:3", exact: true }).click();
  await tab.sees(`job 3 ${MARKUP}`);
  await tab.shoot("dead-letter");
  await tab.press("Discard");
  await tab.sees("Discards 1 dead letter");
  await tab.apply("Discard");
  await tab.press("Close");
  await tab.sees(/^11 dead letters$/);

  await tab.press("Redrive");
  await tab.preview({ Key: "key-0" });
  await paste();
  assert.equal(await count(), 10);
  await tab.press("Redrive");
  await tab.preview({ "Records per second": 1 });
  await tab.sees("Redrives 10 dead letters");
  await tab.apply("Redrive");
  await tab.sees(/Redrove \d of 10 dead letters/);
  await tab.shoot("redrive");
  await tab.press("Stop");
  await tab.press("Close");
  assert(await count() > 0, "it has stopped");
  await tab.press("Redrive");
  await tab.preview();
  await tab.apply("Redrive");
  await tab.press("Close");
  await tab.sees("There are no dead letters");
  assert.equal((await cluster.cli("consume", "jobs", "--from-beginning", "--to-end")).trim().split("\n").length, 12);
});

test("the offsets of a group with members stay", async () => {
  const member = cluster.spawn(["consume", "orders", "--group", "running"]);
  await tab.visit("members", { name: "running" });
  await tab.sees(/^1 member$/);
  await tab.press("Reset offsets");
  await tab.preview({ Topic: "orders" });
  assert.match(await tab.dialog.getByRole("alert").innerText(), /member/);
  member.kill();
});

test("a record is sent as it was typed", async () => {
  const value = `${SHELL}\n${MARKUP}\t%s \\n`;
  await tab.visit("records", { name: "clicked" });
  for (const isPasted of [false, true]) {
    await tab.press("Send a record");
    await tab.preview({ Key: SHELL, Value: value, Headers: `a=${SHELL}\nb==`, Partition: 1 });
    if (isPasted) await paste();
    else await tab.apply("Send").then(() => tab.sees("partition 1 of topic clicked, at offset 0", /^1 record$/)).then(() => tab.press("Close"));
  }
  await tab.press("Send a record");
  await tab.preview({ Key: "gone", "Null, a tombstone": true, Partition: 2 });
  await tab.sees("There is no partition 2");
  await tab.preview({ Partition: 1 });
  await tab.apply("Send");
  const lines = (await cluster.cli("consume", "clicked", "--from-beginning", "--to-end", "--output", "json")).trim().split("\n");
  const sent = [1, SHELL, value, [{ key: "a", value: SHELL }, { key: "b", value: "=" }]];
  assert.deepEqual(lines.map((line) => JSON.parse(line)).map((it) => [it.partition, it.key, it.value, it.headers ?? []]), [sent, sent, [1, "gone", null, []]]);
});

test("a deletion says who uses the topic, and never hits a newer one", async () => {
  await tab.visit("topic", { name: "orders" });
  await tab.press("Delete topic");
  await tab.sees("Deletes topic orders with 1 partition and 10 records.", `Read by the groups: ${GROUP}`, "Written in the last ten minutes by");
  await tab.shoot("delete-topic");
  await tab.press("Cancel");
  await tab.visit("topic", { name: "-pasted" });
  await tab.press("Delete topic");
  await cluster.shell(await tab.copy(tab.dialog));
  assert(!await exists("-pasted"));
  await cluster.cli("topics", "create", "--config", "delete.protection=true", "--", "-pasted");
  await tab.press("Delete");
  await tab.dialog.getByRole("alert").waitFor();
  await tab.preview();
  await tab.sees("Topic -pasted is protected");
  await tab.press("Cancel");
  await tab.visit("topic", { name: "clicked" });
  await tab.press("Delete topic");
  await tab.apply("Delete");
  assert.deepEqual([await exists("clicked"), await exists("-pasted")], [false, true]);
  assert(!(await topics()).includes("clicked"), "the list is up to date at once");
});

test("a deleted topic is restored, under another name if its own is taken", async () => {
  await tab.visit("deleted");
  await assert.rejects(cluster.produce("clicked", ["by first use"]), "the name stays free after a deletion by hand");
  await tab.press("Restore clicked");
  await tab.preview();
  assert(!await exists("clicked"));
  await tab.apply("Restore");
  await tab.press("Close");
  await tab.part("Records");
  await tab.sees(/^3 records$/);
  await tab.visit("deleted");
  await tab.row(/-pasted.*name taken/).waitFor();
  await tab.shoot("deleted");
  await tab.press("Restore -pasted");
  await tab.preview({ Name: "-pasted" });
  await tab.sees("Another topic is named -pasted");
  await tab.preview({ Name: "-again" });
  await paste();
  assert.equal((await configs("--topic=-again"))["retention.ms"], "172800000");
});

test("a dialog fits a phone", async () => {
  const phone = await Tab.open(cluster.console(), { viewport: PHONE, colorScheme: "dark" });
  await phone.visit("group", { name: GROUP });
  await phone.press("Reset offsets");
  await phone.preview({ To: { label: "Latest offset" } });
  await phone.shoot("phone-dialog");
  assert(await phone.dialog.evaluate((it) => it.scrollWidth <= it.clientWidth && it.offsetWidth <= innerWidth));
  await phone.close();
});

const post = async (headers) => (await tab.page.request.post(`${tab.address}api/changes/create-topic?apply=true`, { headers, data: { name: "posted" } })).status();

test("a request needs the token and the console's origin", async () => {
  const { token } = (await (await tab.page.request.get(`${tab.address}api/node`)).json()).cluster;
  const forged = [{}, { "x-vltava-token": "0".repeat(32) }, { "x-vltava-token": token, origin: "http://other.example" }];
  for (const headers of forged) assert.equal(await post(headers), 403, JSON.stringify(headers));
  assert(!await exists("posted"));
  assert.equal(await post({ "x-vltava-token": token }), 200);
});

test("without logins changes are off, also from this machine and with a made-up user", async () => {
  cluster.kill(1);
  cluster.startNode(1, "");
  await cluster.healthy();
  const visitor = await Tab.open(cluster.console(), { extraHTTPHeaders: { authorization: `Basic ${btoa("admin:secret")}` } });
  await visitor.visit("topics");
  await visitor.sees("orders", /^Healthy/);
  assert.equal(await visitor.page.getByRole("button").count(), 0);
  const node = await until("an answer", async () => (await (await visitor.page.request.get(`${tab.address}api/node`)).json()).cluster);
  assert.deepEqual([node.token, node.user], [null, null]);
  assert.equal(await visitor.page.title(), `Topics – ${node.id.slice(0, 8)} – Vltava`);
  await visitor.close();
});
