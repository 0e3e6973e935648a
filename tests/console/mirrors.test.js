// Mirrored topics and groups, while the source runs and after it is lost.
"use strict";
const fs = require("node:fs");
const { Tab, suite, test } = require("./support/browser.js");
const { Cluster, until } = require("./support/cluster.js");

const GROUP = "<b>billing</b>";
const cluster = new Cluster({ voters: 1, config: `mirror.sources.dir = "."` });
let source;
let tab;

suite(async () => {
  // The source takes the ports of a second node.
  const address = cluster.address(2, "KAFKA");
  const atSource = (...words) => cluster.cli("--server", cluster.address(2, "GRPC"), ...words);
  source = cluster.spawn(["dev", "--nodes", "1", "--data-dir", "source", "--first-port", address.split(":")[1]]);
  fs.writeFileSync(cluster.file("east.properties"), `bootstrap.servers=${address}\n`);
  await cluster.start();
  await until("the source", () => atSource("topics", "create", "orders"));
  await atSource("groups", "reset-offsets", GROUP, "--topic", "orders", "--to-latest");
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
  source.kill("SIGKILL");
  await tab.sees("unknown", /Remedy: check the source/);
});
