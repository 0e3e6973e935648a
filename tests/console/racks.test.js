// Brokers by rack, and whether a rack may fail.
"use strict";
const assert = require("node:assert/strict");
const { Tab, suite, test } = require("./support/browser.js");
const { Cluster, until } = require("./support/cluster.js");

const cluster = new Cluster();
let tab;

suite(async () => {
  for (const [at, rack] of ["a", "b", "c", "a"].entries()) cluster.startNode(at + 1, `broker.rack = "${rack}"`);
  await until("four brokers", async () => (await cluster.json("cluster", "health")).brokers.healthy === 4);
  await cluster.cli("topics", "create", "orders", "--replica-assignment", "1:4:2", "--config", "min.insync.racks=2");
  tab = await Tab.open(cluster.console());
});

test("the overview names the racks that may not fail, and a topic shows its minimum", async () => {
  await tab.visit("overview");
  await tab.sees(/Racks a, b may not fail/, /more replicas in one rack than necessary/);
  await tab.visit("topic", { name: "orders" });
  await tab.sees("Minimum in-sync racks");
});

test("brokers are grouped by rack unless they are sorted", async () => {
  const labels = async () => (await tab.page.locator("tbody td:first-child :is(strong, a)").allInnerTexts()).map((it) => it.replace("Broker ", ""));
  await tab.visit("brokers", {});
  await tab.sees("an outage if it fails", "may fail without an outage");
  assert.deepEqual(await labels(), ["Rack a", "1", "4", "Rack b", "2", "Rack c", "3"]);
  await tab.visit("brokers", { sort: "id" });
  await until("a flat list", async () => (await labels()).join() === "1,2,3,4");
});
