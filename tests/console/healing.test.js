// The repair of a lost broker, from its delay through the approval to its end.
"use strict";
const assert = require("node:assert/strict");
const { Tab, suite, test } = require("./support/browser.js");
const { Cluster } = require("./support/cluster.js");

const cluster = new Cluster({ voters: 1, config: "console.changes.enable = true\nself.healing.disk.max.percent = 99" });
let tab;

suite(async () => {
  for (const id of [1, 2, 3]) cluster.startNode(id);
  await cluster.cli("cluster", "health", "--wait", "--brokers", "3", "--timeout", "3m");
  await cluster.cli("topics", "create", "orders", "--replica-assignment", "1:3", "--config", "min.insync.replicas=1");
  await cluster.produce("orders", ["a", "b"]);
  tab = await Tab.open(cluster.console());
});

test("a delayed repair is approved after a preview", async () => {
  await tab.visit("healing");
  await tab.sees("Nothing needs repair.");
  cluster.kill(3);
  await tab.sees("lost-broker on node 3", /delayed.* due in/);
  await tab.shoot("healing-delayed");
  await tab.press("Approve");
  await tab.sees("Declares broker 3 lost.", "vltava healing approve --broker 3");
  assert.equal((await cluster.json("healing", "status")).repairs[0].state, "delayed", "a preview changes nothing");
  await tab.apply("Approve");
  await tab.press("Close");
  await tab.sees("Nothing needs repair.", /^complete$/);
  await tab.shoot("healing");
});

test("the page says when nothing is repaired", async () => {
  await cluster.cli("healing", "mode", "off");
  await tab.sees("Nothing is repaired until");
});
