// Mirrored topics and groups, while the source runs and after it is lost.
"use strict";
const fs = require("node:fs");
const { Tab, suite, test } = require("./support/browser.js");
const { Cluster } = require("./support/cluster.js");

const GROUP = "<b>billing</b>";
const cluster = new Cluster({ voters: 1, config: `mirror.sources.dir = "."` });
const source = new Cluster({ voters: 1 });
let tab;

suite(async () => {
  fs.writeFileSync(cluster.file("east.properties"), `bootstrap.servers=${source.address(1, "KAFKA")}\n`);
  await Promise.all([source.start(), cluster.start()]);
  await source.cli("topics", "create", "orders");
  await source.cli("groups", "reset-offsets", GROUP, "--topic", "orders", "--to-latest");
  await cluster.cli("mirror", "create", "east", "--topics", ".*");
  await cluster.cli("mirror", "status", "east", "--group", GROUP, "--wait", "60s");
  tab = await Tab.open(cluster.console());
});

test("a following topic and a group that can move are listed", async () => {
  await tab.visit("mirrored-groups", {});
  await tab.sees(GROUP, "ready to move");
  await tab.visit("mirrored-topics", {});
  await tab.sees("orders", "following");
});

test("without the source, the lag is unknown and the page says why", async () => {
  source.kill(1);
  await tab.sees("unknown", /Remedy: check the source/);
});
