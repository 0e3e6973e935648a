// Subjects, versions and diffs, and sending a record with a schema.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { MARKUP, PHONE, Tab, suite, test } = require("./support/browser.js");
const { Cluster } = require("./support/cluster.js");

const cluster = new Cluster({ voters: 1, hasRegistry: true, config: "console.changes.enable = true" });
const ID = { name: "id", type: "long" };
let tab;

function register(subject, schema, ...flags) {
  fs.writeFileSync(cluster.file("schema.avsc"), JSON.stringify(schema));
  return cluster.cli("schemas", "register", subject, "schema.avsc", ...flags);
}

suite(async () => {
  await cluster.start();
  await cluster.cli("topics", "create", "orders", "--config", "confluent.value.schema.validation=true");
  await register("orders-value", { type: "record", name: "Order", fields: [ID] });
  await register("orders-value", { type: "record", name: "Order", fields: [ID, { name: "note", type: "string", default: "none", doc: MARKUP }] });
  await register(MARKUP, ["null", "Order"], "--reference", "Order=orders-value:1");
  await register("retired", "int");
  await cluster.cli("schemas", "delete", "retired");
  tab = await Tab.open(cluster.console());
});

test("subjects lead to their references, versions and differences", async () => {
  await tab.visit("topics");
  await tab.section("Schemas");
  await tab.sees("3 subjects");
  assert.match(await tab.row("retired").innerText(), /deleted/);
  await tab.shoot("schemas");
  await tab.link(MARKUP);
  await tab.link("orders-value, version 1");
  await tab.sees("BACKWARD", '"long"');
  assert.deepEqual(JSON.parse(await tab.copy()).fields, [ID]);
  await tab.page.getByLabel("Version", { exact: true }).selectOption("2");
  await tab.sees('"note"');
  await tab.page.getByLabel("Compare with").selectOption("1");
  await tab.page.locator("ins", { hasText: '"note"' }).waitFor();
  await tab.shoot("schema-diff");
  await tab.visit("subject", { name: "retired" });
  await tab.sees('"int"');
  await tab.visit("subject", { name: "missing" });
  await tab.page.getByRole("alert").filter({ hasText: "not found" }).waitFor();
});

test("a diff fits a phone", async () => {
  const phone = await Tab.open(cluster.console(), { viewport: PHONE });
  await phone.visit("subject", { name: "orders-value", compare: 1 });
  await phone.sees('"note"');
  assert.ok(await phone.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await phone.close();
});

test("JSON is sent as Avro and shown as JSON", async () => {
  await tab.visit("records", { name: "orders" });
  await tab.press("Send a record");
  await tab.preview({ "Value": '{"id":"x"}', "Value format": { label: "Registry" } });
  await tab.sees(/does not match version 2 of orders-value .*id/);
  await tab.preview({ "Value": '{"id":7}', "Value version": 1 });
  await tab.sees("encoded with version 1 of orders-value");
  await tab.shoot("schema-send");
  await cluster.shell(await tab.copy(tab.dialog));
  await tab.apply("Send");
  await tab.press("Close");
  assert.equal(await cluster.cli("consume", "orders", "--from-beginning", "--to-end"), "\0\0\0\0\x01\x0e\n".repeat(2));
  await tab.sees("Avro #1", '{"id":7}');
});

test("a scheduled topic uses the subject of its target", async () => {
  await cluster.cli("topics", "create", "later", "--config", "deliver.to=orders");
  await tab.visit("records", { name: "later" });
  await tab.press("Send a record");
  await tab.preview({ "Value": '{"id":8}', "Value format": { label: "Registry" } });
  await tab.sees("encoded with version 2 of orders-value");
  await tab.apply("Send");
  await tab.press("Close");
});
