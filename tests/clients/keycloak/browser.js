// browser.js URL PASSWORD: signs in at Keycloak, and sends each line of its input as a record from the console, without a reload.
"use strict";
const assert = require("node:assert/strict");
const readline = require("node:readline");
const { Tab } = require("../../console/support/browser.js");

const [address, password] = process.argv.slice(2);

async function signIn(user) {
  const tab = await Tab.open(address);
  await tab.page.goto(address);
  await tab.page.locator("#username").fill(user);
  await tab.page.locator("#password").fill(password);
  await tab.press("Sign In");
  await tab.section("Topics");
  return tab;
}

async function main() {
  const outsider = await signIn("bob");
  await outsider.sees("There are no topics that bob may see");
  await outsider.close();

  const tab = await signIn("alice");
  const refused = [];
  tab.page.on("response", (response) => { if ([302, 401].includes(response.status())) refused.push(response.url()); });
  await tab.link("console");
  let offset = 0;
  for await (const value of readline.createInterface({ input: process.stdin })) {
    await tab.press("Send a record");
    await tab.preview({ Value: value, Partition: 0 });
    assert.deepEqual(await tab.dialog.locator(".failure").allInnerTexts(), []);
    await tab.apply("Send");
    await tab.sees(`partition 0 of topic console, at offset ${offset++}`);
    await tab.press("Close");
    await tab.checkText();
    assert.deepEqual(refused, []);
    console.log("sent");
  }
}

main().then(() => process.exit());
