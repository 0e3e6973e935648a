// The search: its conditions, its address, and going on.
"use strict";
const assert = require("node:assert/strict");
const { MARKUP, PHONE, Tab, suite, test } = require("./support/browser.js");
const { Cluster } = require("./support/cluster.js");

const NOON_MS = 1796126400000;
const cluster = new Cluster({ config: "log.retention.ms = -1" });
const order = (id) => ({
  key: `o${id}`,
  value: JSON.stringify({ id, customer: { id: id % 20 }, note: id === 1711 ? MARKUP : "" }),
  headers: { trace: String(id % 1000) },
  timestamp: String(NOON_MS + id * 1000),
});
let tab;
let page;

suite(async () => {
  await cluster.start();
  for (const name of ["orders", "refunds"]) await cluster.cli("topics", "create", name, "--partitions", "3");
  const producer = cluster.kafka("shop").producer();
  await producer.connect();
  await producer.send({ topic: "orders", messages: Array.from({ length: 2400 }, (_, id) => order(id)) });
  await producer.send({ topic: "refunds", messages: [order(1711), { value: "no JSON" }] });
  await cluster.cli("topics", "create", "notes", "--partitions", "1");
  const escaped = String.raw`{"name":"Nov\u00e1k","padding":"${"x".repeat(400)}","team":"R\u0026D\/7"}`;
  await producer.send({ topic: "notes", messages: [{ key: "escaped", value: escaped, headers: { error: "a timeout" } }, { value: "old", timestamp: String(Date.now() - 7_200_000) }] });
  tab = await Tab.open(cluster.console(), { timezoneId: "Asia/Tokyo" });
  ({ page } = tab);
});

async function search(values, expected) {
  await tab.visit("records", { name: "orders" });
  await tab.part("Search");
  await tab.sees("A record must match all conditions.");
  for (const [label, value] of Object.entries(values)) {
    if (value === true) await page.getByLabel(label, { exact: true }).check();
    else await page.getByLabel(label, { exact: true }).fill(value);
  }
  await tab.press("Search");
  await tab.sees(expected);
}

const keys = async () => (await page.locator("table.records tbody td.text").allInnerTexts()).filter((text) => /^o\d+$/.test(text));

test("each kind of condition finds its records", async () => {
  await search({ Key: "o77" }, "1 hit in all 2,400 offsets");
  await search({ Header: "trace=5" }, /^3 hits in all/);
  assert.deepEqual(await keys(), ["o2005", "o1005", "o5"]);
  await search({ Text: '"ID":2399', "Ignore case": true }, /^1 hit in all/);
  await search({ Since: "2026-12-01T21:00:10", Until: "2026-12-01T21:00:12", "Oldest first": true }, /^2 hits in all/);
  assert.deepEqual(await keys(), ["o10", "o11"]);
  await search({ "JSON field": "id" }, "Try again");
});

const marks = (place = "table.records") => page.locator(`${place} mark`).allInnerTexts();

test("comparisons combine, and their fields become marked columns", async () => {
  await search({ "JSON field": "id >= 2397" }, /^3 hits in all/);
  await tab.press("Add a condition: JSON field");
  await page.getByLabel("JSON field 2").fill("customer.id != 18");
  await tab.press("Search");
  await tab.sees(/^2 hits in all/);
  assert.deepEqual(await marks(), ["2399", "19", "2397", "17"]);
});

test("a line copied from a record finds it, and hits are marked whatever their escapes", async () => {
  await search({ Key: "escaped", "Also in": "notes" }, /^1 hit in all/);
  await tab.press("Record 0 of partition 0");
  const lines = (await page.locator(".opened pre").last().innerText()).split("\n").slice(1, -1);
  assert.equal(lines.length, 3);
  for (const line of lines) {
    await search({ Text: line, "Also in": "notes" }, /^1 hit in all/);
    await tab.press("Record 0 of partition 0");
    assert.equal((await marks(".opened")).join(""), line.trim());
  }
  await search({ Text: "R&D/7", "Also in": "notes" }, /^1 hit in all/);
  assert.deepEqual(await marks(), [String.raw`R\u0026D\/7`], "the preview moves to the hit");
});

test("a text is found in headers on request", async () => {
  await search({ Text: "timeout", "Also in": "notes" }, /^0 hits in all/);
  await search({ Text: "timeout", "Also in": "notes", "Text in headers too": true }, /^1 hit in all/);
  await tab.press("Record 0 of partition 0");
  assert.deepEqual(await marks(), ["timeout"]);
  await search({ Text: "trace", "Text in headers too": true }, /^50 hits in/);
  await tab.press("Continue");
  await tab.sees(/^100 hits in/);
  assert.deepEqual(await keys(), Array.from({ length: 100 }, (_, place) => `o${2399 - place}`));
});

test("times have the command line's forms, in the browser's zone", async () => {
  await search({ Since: "2026-12-01 12:39:58.000 UTC" }, "2 hits in all 2,400 offsets, since 2026-12-01 21:39:58");
  await search({ Since: "20261201" }, /^50 hits/);
  assert.match(await page.locator(".warning").innerText(), /1970/);
  await tab.visit("search", { name: "notes" });
  await tab.press("Last hour");
  await tab.sees(/^1 hit in all 2 offsets, since/);
  const prague = await Tab.open(cluster.console(), { timezoneId: "Europe/Prague" });
  await prague.visit("search", { name: "notes", since: "2026-01-15 10:00", until: "2026-07-15 10:00" });
  await prague.sees("since 2026-01-15 10:00:00, until 2026-07-15 10:00:00");
  await prague.close();
});

test("a live search adds only new matches", async () => {
  await tab.visit("search", { name: "notes", text: "team" });
  await tab.press("Live");
  await cluster.produce("notes", ["nobody", "another team"]);
  await tab.sees("2 hits in all 4 offsets", "another team");
});

test("it goes on without a gap or a repetition", async () => {
  await search({ "JSON field": "customer.id=7" }, /^50 hits in [\d,]+ of 2,400 offsets$/);
  await tab.press("Continue");
  await tab.sees(/^100 hits in [\d,]+ of 2,400 offsets$/);
  await tab.press("Continue");
  await tab.sees("120 hits in all 2,400 offsets");
  assert.deepEqual(await keys(), Array.from({ length: 120 }, (_, place) => `o${2387 - 20 * place}`));
});

test("its address shows another browser the same, with markup as text", async () => {
  await search({ Text: MARKUP.slice(0, 4), "JSON field": "id=1711", "Also in": "refunds" }, "2 hits in all 2,402 offsets");
  await tab.shoot("search");
  const other = await Tab.open(cluster.console(), { viewport: PHONE });
  await other.page.goto(page.url());
  await other.sees("2 hits in all 2,402 offsets");
  assert.equal(await other.page.getByLabel("JSON field", { exact: true }).inputValue(), "id=1711");
  await other.row("refunds").getByRole("button").click();
  await other.sees("trace");
  await other.checkText();
  await other.close();
  await search({ "JSON field": "id=0", "Also in": "refunds" }, "Some values are not JSON.");
});
