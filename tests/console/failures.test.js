// Nodes die, hang and lose their quorum while pages are open.
"use strict";
const assert = require("node:assert/strict");
const { PHONE, Tab, suite, test } = require("./support/browser.js");
const { Cluster } = require("./support/cluster.js");
const { allPages } = require("./support/pages.js");

const LOST_MS = 3000;
const PAGES = allPages({ topic: "orders", group: "billing", transaction: "payments" });
const cluster = new Cluster();
let tab;

/** Milliseconds from `cause` until the head has the text, by the page's clock: the test's own polling does not count. */
async function timeUntilHead(text, cause) {
  await tab.page.evaluate((awaited) => {
    const head = document.getElementById("head");
    window.seenAt = new Promise((resolve) => {
      new MutationObserver(() => { if (head.textContent.includes(awaited)) resolve(Date.now()); }).observe(head, { subtree: true, childList: true, characterData: true });
    });
  }, text);
  const begunAt = Date.now();
  await cause();
  await tab.sees(text);
  return await tab.page.evaluate(() => window.seenAt) - begunAt;
}

const opacity = () => tab.page.locator("main").evaluate((main) => Number(getComputedStyle(main).opacity));
const isAnswering = () => tab.page.locator("#head .health:not(.plain)").waitFor();

suite(async () => {
  await cluster.start();
  await cluster.cli("topics", "create", "orders", "--partitions", "3");
  await cluster.produce("orders", ["one", "two"]);
  await cluster.cli("groups", "reset-offsets", "billing", "--topic", "orders", "--to-earliest");
  const producer = cluster.kafka("test").producer({ transactionalId: "payments", idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();
  await (await producer.transaction()).abort();
  await producer.disconnect();
  tab = await Tab.open(cluster.console());
});

test("every page shows within 3 s that its node hangs, and how old its data are", async (context) => {
  const times = [];
  for (const [name, params, text] of PAGES) {
    await tab.visit(name, params);
    await tab.sees(text);
    await isAnswering();
    try {
      times.push(await timeUntilHead("No response since", () => cluster.signal(1, "SIGSTOP")));
      await tab.sees(/Node 1 is not responding\. The data shown is from \d\d:\d\d:\d\d \(\d+ s ago\)/, text);
      assert(await opacity() < 1, name);
    } finally {
      cluster.signal(1, "SIGCONT");
    }
    await cluster.healthy();
  }
  context.diagnostic(`${times.join(", ")} ms`);
  assert(Math.max(...times) <= LOST_MS);
});

test("a page whose node has died links to the others, which show the loss", async (context) => {
  await tab.visit("topics");
  await tab.sees("orders", /^Healthy/);
  const took = await timeUntilHead("No response since", () => cluster.kill(1));
  context.diagnostic(`${took} ms`);
  assert(took <= LOST_MS);
  assert.match(await tab.page.locator("#head time").getAttribute("title"), / UTC$/);
  await tab.shoot("lost");
  await tab.link("node 2");
  await tab.sees("Broker 1 is lost", "3 of 3");
  assert.equal(new URL(tab.page.url()).host, cluster.address(2, "HTTP"));
  await tab.section("Overview");
  await tab.sees("Clients can work", "No other node may fail", /^Broker 1 does not run/);
  await tab.shoot("broker-lost");
  cluster.startNode(1);
  await tab.sees(/^Healthy/);
});

test("another broker that dies is shown within 3 s", async (context) => {
  // Without the active controller an election would come first, which is the cluster's time and not the console's.
  const { active_controller: active } = await cluster.json("cluster", "health");
  const victim = active === 3 ? 1 : 3;
  await tab.section("Groups");
  const took = await timeUntilHead(`Broker ${victim} is lost`, () => cluster.kill(victim));
  context.diagnostic(`${took} ms`);
  cluster.startNode(victim);
  assert(took <= LOST_MS);
  await tab.sees(/^Healthy/);
});

test("another broker that hangs is shown within 3 s, also the active controller", async (context) => {
  const { active_controller: active } = await cluster.json("cluster", "health");
  const [watcher, follower] = cluster.ids.filter((id) => id !== active);
  await tab.page.goto(cluster.console(watcher));
  for (const victim of [follower, active]) {
    await tab.sees(/^Healthy/);
    // The first heartbeat after its return pings it, and the second finds the answer.
    for (let beat = 0; beat < 2; beat++) await tab.page.waitForResponse(/api\/node/);
    try {
      const took = await timeUntilHead(`Broker ${victim} is not responding`, () => cluster.signal(victim, "SIGSTOP"));
      context.diagnostic(`${took} ms`);
      assert(took <= LOST_MS);
      await tab.sees(`Broker ${victim} is lost`);
    } finally {
      cluster.signal(victim, "SIGCONT");
    }
    await cluster.healthy();
  }
});

test("without a quorum pages show what the node knows, with its age", async () => {
  cluster.kill(2, 3);
  // Somebody who comes only now, with nothing in the browser.
  const late = await Tab.open(cluster.console(), { viewport: PHONE });
  for (const [name, params, text] of [["topics", {}, "orders"], ["topic", { name: "orders" }, "3 partitions"], ["brokers", {}, "3 brokers"], ["controllers", {}, "silent"]]) {
    await late.visit(name, params);
    await late.sees(text, /^No active controller$/, /were last updated at \d\d:\d\d:\d\d \(\d+ s ago\)/);
    await late.shoot(`no-quorum-${name}`);
  }
  for (const [name, params, text] of PAGES) {
    await late.visit(name, params);
    await late.page.getByText(text).or(late.page.getByRole("alert")).or(late.page.locator(".status .bad")).first().waitFor();
  }
  await late.close();
  await tab.visit("overview");
  await tab.sees(/no controller is active/i);
  await tab.shoot("no-quorum");
  for (const id of [2, 3]) cluster.startNode(id);
  await tab.sees(/^Healthy/, "Clients can work");
  await tab.page.locator("#notice:empty").waitFor({ state: "attached" });
  assert.equal(await opacity(), 1);
});
