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
  tab = await Tab.open(cluster.console(), { timezoneId: "Asia/Tokyo" });
  ({ page } = tab);
});

async function search(values, expected) {
  await tab.visit("records", { name: "orders" });
  await tab.part("Search");
  await tab.sees("A record is found if it meets all conditions.");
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
  await search({ "JSON field": "id>5" }, /write a field and its value/);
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
  assert.equal(await other.page.getByLabel("JSON field").inputValue(), "id=1711");
  await other.row("refunds").getByRole("button").click();
  await other.sees("trace");
  await other.checkText();
  await other.close();
  await search({ "JSON field": "id=0", "Also in": "refunds" }, "Some values are not JSON.");
});
