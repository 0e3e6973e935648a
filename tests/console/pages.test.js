// Every page of a healthy cluster whose names and records are full of markup.
"use strict";
const assert = require("node:assert/strict");
const { MARKUP, PHONE, Tab, suite, test } = require("./support/browser.js");
const { Cluster, until } = require("./support/cluster.js");
const { allPages } = require("./support/pages.js");

const cluster = new Cluster({ config: `console.cluster.name = "<b>test"\nconsole.changes.enable = true` });
const kafka = cluster.kafka(MARKUP);
const [admin, producer] = [kafka.admin(), kafka.producer()];
const order = (number) => ({
  key: MARKUP,
  value: JSON.stringify({ number, note: MARKUP, exact: "12345678901234567890" }).replace(/"(\d{20})"/, "$1"),
  headers: { [MARKUP]: MARKUP },
});
let tab;
let page;

suite(async () => {
  await cluster.start();
  await cluster.cli("topics", "create", "orders", "--partitions", "3", "--config", "retention.ms=2d");
  for (const name of ["ledger", "texts"]) await cluster.cli("topics", "create", name, "--partitions", "1");
  await producer.connect();
  await producer.send({ topic: "orders", messages: Array.from({ length: 300 }, (_, number) => order(number)) });
  await producer.send({ topic: "orders", messages: [{ key: "other", value: null }, { key: "bytes", value: Buffer.from([0, 1, 2, 255]) }] });
  const python = String.raw`{"name": "Nov\u00e1k \ud83d\ude00", "path": "c:\\u00e1", "hidden": "\u202e\u0022"}`;
  await producer.send({ topic: "texts", messages: [{ value: Buffer.alloc(32, 1) }, { value: python, timestamp: "1796083200000" }] });
  const transactional = kafka.producer({ transactionalId: MARKUP, idempotent: true, maxInFlightRequests: 1, transactionTimeout: 900_000 });
  await transactional.connect();
  await (await transactional.transaction()).send({ topic: "ledger", messages: [order(0)] });
  const consumer = kafka.consumer({ groupId: MARKUP });
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  let seen = 0;
  await consumer.run({ eachMessage: async () => { seen += 1; } });
  await until("all records to be read", () => seen >= 302);
  await cluster.cli("groups", "reset-offsets", "stopped", "--topic", "orders", "--to-earliest");
  tab = await Tab.open(cluster.console(), { timezoneId: "Asia/Tokyo" });
  ({ page } = tab);
});

test("the start page says whether clients can work, and what is busy", async () => {
  await page.goto(tab.address);
  await tab.sees(/^Clients can work: all \d+ partitions accept reads and writes\.$/, "One more node may fail", /^Healthy/, "Broker 3", /iB free/);
  assert.equal(await page.title(), "Overview – <b>test – Vltava");
  assert.equal(await page.locator("#head .cluster").innerText(), "<b>test");
  const load = cluster.spawn(["perf", "produce", "busy", "--create-partitions", "1", "--rate", "100"]);
  const panel = (name) => page.getByRole("table", { name });
  await panel("Busiest topics").getByRole("row").nth(1).filter({ hasText: /busy.*KiB\/s/ }).locator("svg path").first().waitFor({ state: "attached" });
  await panel("Lagging groups").getByRole("row").filter({ hasText: /stopped.*no members/ }).waitFor();
  await tab.shoot("overview");
  await tab.section("Topics");
  await tab.link("Written");
  await page.locator("tbody tr:first-child").filter({ hasText: /busy.*KiB\/s/ }).waitFor();
  await tab.section("Brokers");
  await tab.row(/KiB\/s/).waitFor();
  load.kill();
});

test("topics are found and sorted, with internal ones last", async () => {
  await tab.section("Topics");
  await page.getByRole("searchbox").pressSequentially("orders");
  await tab.sees(/^1 of \d topics$/);
  await page.getByRole("searchbox").fill("");
  await tab.link("Partitions");
  await page.locator("th[aria-sort=descending]").waitFor();
  await page.locator("tbody tr:first-child").filter({ hasText: "orders" }).waitFor();
  assert.match(await page.locator("tbody tr").last().innerText(), /^__/);
  await tab.link("orders");
  await tab.sees("Next offset", "Broker 1", "302");
  assert.equal(await page.title(), "orders – <b>test – Vltava");
});

test("a topic shows all its configs with their sources", async () => {
  await tab.part("Configs");
  await tab.row(/^retention\.ms2 dtopic/).waitFor();
  await tab.row(/^cleanup\.policydeletedefault/).waitFor();
});

test("records are text, whatever is in them", async () => {
  await tab.part("Records");
  await tab.sees("50 records");
  await tab.press("Show more");
  await tab.sees("100 records");
  await page.getByLabel("Key", { exact: true }).fill(MARKUP);
  await tab.press("Show");
  await tab.sees(/^50 records with this key among/);
  await page.getByRole("button", { name: /^Record \d+ of partition/ }).first().press("Enter");
  const opened = await page.locator(".opened").innerText();
  assert(opened.includes(`"note": ${JSON.stringify(MARKUP)}`), opened);
  assert(opened.includes(`"exact": 12345678901234567890`), "long numbers keep their digits");
  assert.equal(opened.split(MARKUP).length, 4, "its key, and a header's name and value");
  await tab.shoot("record");
});

test("records are read from an offset and from a time on", async () => {
  await page.getByLabel("Key", { exact: true }).fill("");
  await page.getByLabel("Start").selectOption("oldest");
  await tab.sees(/^50 records$/, `{"number":0,`);
  await page.getByLabel("Start").selectOption("offset");
  await page.getByLabel("Offset", { exact: true }).fill("200");
  await tab.press("Show");
  await tab.sees(`{"number":249,`);
  await page.getByLabel("Start").selectOption("time");
  await tab.sees(`{"number":0,`);
});

test("new records are announced, and move nothing", async () => {
  await page.getByLabel("Start").selectOption("newest");
  await tab.sees("4 bytes: 00 01 02 ff", "50 records");
  const before = await page.locator("tbody tr").first().boundingBox();
  await page.getByLabel("Key", { exact: true }).fill("half a ke");
  await producer.send({ topic: "orders", messages: [order(1000)] });
  await tab.sees("Show 1 newer record");
  assert.equal(await page.getByLabel("Key", { exact: true }).inputValue(), "half a ke", "what is being typed stays");
  assert.deepEqual(await page.locator("tbody tr").first().boundingBox(), before);
  await tab.press("Show 1 newer record");
  await tab.sees(`{"number":1000`);
});

test("times name their zone, and escaped characters are shown as such", async () => {
  await tab.visit("records", { name: "texts" });
  await tab.sees("Time (Asia/Tokyo)", "Novák 😀");
  assert.equal(await tab.row("Novák").locator(".time").getAttribute("title"), "2026-12-01 09:00:00.000 Asia/Tokyo\n2026-12-01 00:00:00.000 UTC");
  await tab.press("Record 1 of partition 0");
  assert.equal(await page.locator(".opened pre").innerText(), String.raw`{
  "name": "Novák 😀",
  "path": "c:\\u00e1",
  "hidden": "\u202e\u0022"
}`);
});

test("a group shows its lag with the reason, and its members", async () => {
  await tab.section("Groups");
  await tab.row(/stopped.*303.*no members/).waitFor();
  await tab.link(MARKUP);
  await tab.sees("Committed", "Stable", "RoundRobinAssigner");
  await tab.part("Members");
  await tab.sees(MARKUP, "127.0.0.1");
});

test("brokers show their disks and replicas, internal topics last", async () => {
  await tab.section("Brokers");
  await tab.sees("3 brokers", "active", /iB free/);
  await tab.link("Broker 2");
  await tab.sees("logs take", "follower", "leader");
  assert.equal(await page.title(), "Broker 2 – <b>test – Vltava");
  assert.match(await page.locator("tbody tr").first().innerText(), /^busy/);
});

test("controllers and transactions are there", async () => {
  await tab.section("Controllers");
  await tab.sees("3 controllers", "leader", "voter");
  await tab.section("Transactions");
  await tab.link(MARKUP);
  await tab.sees("Ongoing", "ledger", "Blocks consumers at");
});

test("a topic that doesn't exist is named, not drawn", async () => {
  await tab.visit("topic", { name: MARKUP });
  await page.getByRole("alert").filter({ hasText: "no topic is named" }).waitFor();
  assert.equal(await page.locator("h1").innerText(), MARKUP);
});

for (const [name, options] of Object.entries({ light: {}, dark: { colorScheme: "dark" }, tablet: { viewport: { width: 800, height: 900 } }, phone: { viewport: PHONE, colorScheme: "dark" } })) {
  test(`every page fits the screen: ${name}`, async () => {
    const other = await Tab.open(cluster.console(2), options);
    for (const [shown, params, text] of allPages({ topic: "orders", group: MARKUP, transaction: MARKUP })) {
      await other.visit(shown, params);
      await other.sees(text);
      const { excess, narrowest, isDark } = await other.page.evaluate(() => ({
        excess: document.documentElement.scrollWidth - innerWidth,
        narrowest: Math.min(...[...document.querySelectorAll("th.long:not(.wide1, .wide2)")].map((heading) => heading.offsetWidth)),
        isDark: Number(/\d+/.exec(getComputedStyle(document.body).backgroundColor)[0]) < 128,
      }));
      await other.shoot(`${name}-${shown}`, { fullPage: shown === "overview" });
      assert(excess <= 0 && narrowest >= 64, `${shown} is ${excess} px too wide, and has ${narrowest} px for names`);
      assert.equal(isDark, options.colorScheme === "dark");
      await other.checkText();
    }
    await other.close();
  });
}

test("a phone shows what is not in sync, and 8 bytes on a line", async () => {
  const phone = await Tab.open(cluster.console(), { viewport: PHONE });
  await phone.visit("topics");
  await phone.sees("Out of sync");
  await phone.visit("records", { name: "texts" });
  await phone.press("Record 0 of partition 0");
  const dump = phone.page.locator(".dump");
  assert.equal((await dump.innerText()).split("\n")[1], "0008  01 01 01 01 01 01 01 01  ········");
  assert(await dump.evaluate((it) => it.scrollWidth <= it.clientWidth));
  await phone.close();
});

test("a drained broker is shown, and the copied remedy puts it back", async () => {
  await cluster.cli("brokers", "drain", "3");
  await tab.visit("overview");
  await tab.row(/Broker 3.*drained/).waitFor();
  await cluster.shell(await tab.copy(page.getByRole("listitem").filter({ hasText: "broker 3 is drained" })));
  await page.getByText("drained").first().waitFor({ state: "detached" });
});

test("a move that is held up says by what", async () => {
  cluster.startNode(4);
  await tab.section("Brokers");
  await tab.row(/Broker 4.*active/).waitFor();
  // It is given a partition while nobody has noticed yet that it does nothing any more.
  await admin.connect();
  cluster.signal(4, "SIGSTOP");
  await admin.alterPartitionReassignments({ topics: [{ topic: "orders", partitionAssignment: [{ partition: 1, replicas: [1, 2, 4] }] }] });
  await tab.part("Reassignments");
  await tab.sees("orders", "1, 2, 4", "broker 4 is down");
  await tab.link("Broker 4 is lost");
  await tab.sees(/^Broker 4 does not run/, /^Reassignments are stalled, since broker 4 is down: orders-1/);
  assert.equal(await page.getByText("not in sync").count(), 0, "the partition has all replicas that it had");
  await tab.shoot("problems");
  await tab.link(/^1 partition being reassigned/);
  cluster.signal(4, "SIGCONT");
  await tab.sees("No reassignment is in progress.", /^Healthy/);
});

test("other sites get nothing", async () => {
  const status = async (headers) => (await page.request.get(`${tab.address}api/topics`, { headers })).status();
  assert.deepEqual([await status({}), await status({ host: "other.example" }), await status({ origin: "http://other.example" })], [200, 403, 403]);
});
