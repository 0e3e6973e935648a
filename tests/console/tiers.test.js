// Tiered storage: which records are where, and what a broker asks of the store.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { Tab, suite, test } = require("./support/browser.js");
const { Cluster, until } = require("./support/cluster.js");

const RECORDS = 700;
const cluster = new Cluster({ voters: 1 });
let tab;

suite(async () => {
  fs.mkdirSync(cluster.file("store"));
  cluster.config = `remote.log.storage.url = "${cluster.file("store")}"
    remote.log.manager.task.interval.ms = 100
    log.retention.check.interval.ms = 200`;
  await cluster.start();
  const configs = ["remote.storage.enable=true", "local.retention.ms=1", "segment.ms=500"].flatMap((it) => ["--config", it]);
  await cluster.cli("topics", "create", "history", "--partitions", "1", ...configs);
  await cluster.cli("topics", "create", "recent", "--partitions", "1");
  await cluster.produce("history", Array.from({ length: RECORDS }, (_, at) => `record ${at}`));
  await until("all records to leave the disk", async () => (await cluster.cli("--output", "json", "topics", "describe", "history"))
    .replaceAll(/\s/g, "").includes(`"local_log_start_offset":${RECORDS}`));
  tab = await Tab.open(cluster.console());
});

test("a topic shows what is in the store, and only if it is tiered", async () => {
  await tab.visit("topic", { name: "history" });
  await tab.sees("In the remote store", /in \d+ segments?$/, "Pending upload", "Remote below");
  const [labels, cells] = await Promise.all(["thead th", "tbody tr > *"].map((it) => tab.page.locator(it).allInnerTexts()));
  const shown = ["First offset", "Remote below", "Local from"].map((label) => cells[labels.findIndex((it) => it.includes(label))]);
  assert.deepEqual(shown, ["0", String(RECORDS), String(RECORDS)]);
  await tab.visit("topic", { name: "recent" });
  await tab.sees("recent", "1 partition");
  assert.equal(await tab.page.getByText(/remote/i).count(), 0);
});

test("records of the store are shown and found, and the broker counts its requests", async () => {
  await tab.visit("records", { name: "history" });
  await tab.sees(`record ${RECORDS - 1}`);
  await tab.visit("search", { name: "history", since: 1 });
  await tab.sees(/^\d+ hits in /, `record ${RECORDS - 1}`);
  await tab.visit("broker", { id: 1 });
  await tab.sees("Remote store: get", "Remote store: put");
});
