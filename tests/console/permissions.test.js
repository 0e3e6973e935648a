// A secured cluster: what users see with no permissions, some, and those of the manual's recipe.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { Tab, suite, test } = require("./support/browser.js");
const { Cluster } = require("./support/cluster.js");
const { allPages } = require("./support/pages.js");

const PASSWORD = "Moldau-430";
const PAGES = allPages({ topic: "orders", group: "billing" });
const cluster = new Cluster({ voters: 1, isSecured: true });
const logIn = (username) => Tab.open(cluster.console(), { httpCredentials: { username, password: PASSWORD } });
const refusals = () => cluster.log(1).split("\n").filter((line) => /vltava_audit.* refused/.test(line));
let bob;

/** Opens each page, and waits for its data or for the reason why there are none. */
async function lookAround(tab) {
  for (const [name, params, text] of [...PAGES, ["transaction", { name: "payments" }, "Timeout"]]) {
    await tab.visit(name, params);
    await tab.page.getByText(text).or(tab.page.getByRole("alert")).first().waitFor();
  }
}

suite(async () => {
  await cluster.start();
  await cluster.cli("topics", "create", "orders");
  await cluster.produce("orders", ["a secret"]);
  await cluster.cli("groups", "reset-offsets", "billing", "--topic", "orders", "--to-earliest");
  fs.writeFileSync(cluster.file("password"), PASSWORD);
  for (const user of ["alice", "bob"]) await cluster.cli("users", "create", user, "--password-file", "password");
  bob = await logIn("bob");
});

test("a user without permissions is told so, and leaves no refusal in the audit log", async () => {
  await bob.page.goto(bob.address);
  await bob.sees("There are no topics that bob may see.");
  await bob.shoot("no-permission");
  await lookAround(bob);
  await bob.visit("groups");
  await bob.sees("There are no groups that bob may see.");
  await bob.visit("overview");
  await bob.sees("bob lacks the permission Describe on the cluster.");
  assert.deepEqual(refusals(), []);
});

test("the copied lines grant what was missing, and no more", async () => {
  await cluster.shell(await bob.copy());
  await bob.sees("Clients can work");
  await lookAround(bob);
  await bob.visit("topics");
  await cluster.shell(await bob.copy());
  await bob.link("orders");
  await lookAround(bob);
  for (const [name, params] of [["search", { since: 1 }], ["records", {}]]) {
    await bob.visit(name, { name: "orders", ...params });
    await bob.sees("bob lacks the permission Read on topic orders.");
    assert.equal(await bob.page.getByText("a secret").count(), 0);
  }
  await cluster.shell(await bob.copy());
  await bob.page.reload();
  await bob.sees("a secret");
  assert.deepEqual(refusals(), []);
});

test("the recipe of the manual shows every page", async () => {
  const manual = fs.readFileSync(path.join(__dirname, "../../docs/operating/console.md"), "utf8");
  const lines = manual.split("\n").filter((line) => line.startsWith("vltava acls add --allow alice"));
  assert.equal(lines.length, 2);
  for (const line of lines) await cluster.shell(`${line} --server ${cluster.servers()}`);
  const alice = await logIn("alice");
  for (const [name, params, text] of PAGES) {
    await alice.visit(name, params);
    await alice.sees(text, "alice");
  }
  await alice.close();
  assert.deepEqual(refusals(), []);
});

test("a change needs the user's permission, and is in the audit log under the user's name", async () => {
  await bob.visit("topics");
  await bob.press("Create a topic");
  await bob.preview({ Name: "bobs" });
  await bob.sees("bob lacks the permission Create on topic bobs.");
  await cluster.shell(await bob.copy(bob.dialog));
  await bob.preview();
  await bob.apply("Create");
  assert.match(cluster.log(1), /vltava_audit.*principal="User:bob".*topic bobs/);
  assert.deepEqual(refusals(), []);
});

test("a permission that is taken back after the preview is checked by the broker", async () => {
  const permission = ["--allow", "bob", "--operation", "write", "--topic", "orders"];
  await cluster.cli("acls", "add", ...permission);
  await bob.visit("topic", { name: "orders" });
  await bob.press("Send a record");
  await bob.preview({ Value: "late" });
  await cluster.cli("acls", "remove", "--yes", ...permission);
  await bob.press("Send");
  await bob.dialog.getByRole("alert").filter({ hasText: "User:bob may not" }).waitFor();
  assert.match(refusals().join(), /User:bob.*Write/);
  assert.equal(await cluster.cli("consume", "orders", "--from-beginning", "--to-end"), "a secret\n");
});

/** A tab that answers the browser's password prompts with the next of `users`, and cancels the others. */
async function prompted(...users) {
  const tab = await Tab.open(cluster.console());
  const session = await tab.page.context().newCDPSession(tab.page);
  const send = (method, params) => session.send(method, params).catch(() => null);
  tab.prompts = 0;
  session.on("Fetch.requestPaused", ({ requestId }) => send("Fetch.continueRequest", { requestId }));
  session.on("Fetch.authRequired", ({ requestId }) => {
    const username = users[tab.prompts++];
    const authChallengeResponse = username ? { response: "ProvideCredentials", username, password: PASSWORD } : { response: "CancelAuth" };
    send("Fetch.continueWithAuth", { requestId, authChallengeResponse });
  });
  await session.send("Fetch.enable", { handleAuthRequests: true });
  return tab;
}

test("after a logout the browser asks for another user", async () => {
  const tab = await prompted("bob", "alice");
  await tab.visit("topics");
  await tab.sees(/^bob$/);
  await tab.press("Log out");
  await tab.sees(/^alice$/, "Clients can work");
  await tab.shoot("logged-in");
  assert.equal(tab.prompts, 2);
  await tab.press("Log out");
  await tab.sees("log in with a user's name and password");
  await tab.close();
});

test("the page of a deleted user neither prompts nor keeps asking", async () => {
  await cluster.cli("users", "create", "carol", "--password-file", "password");
  await cluster.cli("acls", "add", "--allow", "carol", "--operation", "read", "--topic", "orders");
  const tab = await prompted("carol");
  await tab.visit("records", { name: "orders" });
  await tab.sees("a secret");
  await cluster.cli("users", "delete", "carol");
  await tab.sees("The login is no longer valid.");
  const requests = [];
  tab.page.on("request", (request) => requests.push(request.url()));
  await tab.page.waitForTimeout(4000);
  assert.deepEqual([tab.prompts, requests], [1, []]);
  await tab.close();
});

test("console.changes.enable = false turns changes off for users, too", async () => {
  cluster.kill(1);
  cluster.startNode(1, `console.changes.enable = false\n${cluster.config}`);
  await cluster.healthy();
  await bob.visit("topics");
  await bob.page.reload();
  await bob.sees("orders", /^bob$/);
  assert.deepEqual(await bob.page.getByRole("button").allTextContents(), ["Log out"]);
});
