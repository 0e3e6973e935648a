// Chromium with a tab on a console. Every test ends with a check that nothing of users' text became markup, and no script failed.
"use strict";
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const path = require("node:path");
const nodeTest = require("node:test");
const { chromium } = require("playwright-core");

const ROOT = path.join(__dirname, "../../..");
const MARKUP = `"><img src=x onerror="hacked=1"><script>hacked=1</script>{{7*7}}`;
const DESKTOP = { width: 1360, height: 860 };
const PHONE = { width: 390, height: 800 };
// Chromium asks other machines for nothing, whatever a page wants.
const QUIET = [
  "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
];

let browser;
const tabs = new Set();
const faults = [];

class Tab {
  /** `options` are those of Playwright's `newContext`. */
  static async open(address, options = {}) {
    browser ??= await chromium.launch({ executablePath: process.env.CHROMIUM ?? execFileSync("which", ["chromium"]).toString().trim(), args: QUIET });
    const context = await browser.newContext({ viewport: DESKTOP, ignoreHTTPSErrors: true, permissions: ["clipboard-read", "clipboard-write"], ...options });
    context.setDefaultTimeout(30_000);
    if (process.env.CONSOLE_ASSETS === "tree") {
      await context.route("**/console/**", (route) => route.fulfill({ path: path.join(ROOT, "console/assets", route.request().url().split("/console/")[1]) }));
    }
    const page = await context.newPage();
    page.on("dialog", (dialog) => { faults.push(`a dialog: ${dialog.message()}`); dialog.dismiss(); });
    page.on("pageerror", (error) => faults.push(error.stack));
    // Requests that fail are the tests' subject.
    page.on("console", (message) => { if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) faults.push(message.text()); });
    page.on("request", (request) => { if (!/^(blob:)?https?:\/\/(ANONYMOUS:-@)?127\.0\.0\.1:/.test(request.url())) faults.push(`a request to ${request.url()}`); });
    const tab = Object.assign(new Tab(), { address, page, dialog: page.getByRole("dialog") });
    tabs.add(tab);
    return tab;
  }

  async close() {
    await this.checkText();
    tabs.delete(this);
    await this.page.context().close();
  }

  async visit(name, params = {}) {
    await this.page.goto(`${this.address}#${name}?${new URLSearchParams(params)}`);
    // By then the page before is gone.
    await this.page.evaluate(() => new Promise((resolve) => { setTimeout(resolve); }));
  }

  async sees(...texts) { for (const text of texts) await this.page.getByText(text).filter({ visible: true }).first().waitFor(); }
  link(name) { return this.page.getByRole("link", { name, exact: typeof name === "string" }).first().click(); }
  press(name) { return this.page.getByRole("button", { name, exact: true }).first().click(); }
  section(name) { return this.page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name }).click(); }
  part(name) { return this.page.getByRole("navigation", { name: "Parts" }).getByRole("link", { name }).click(); }
  row(text) { return this.page.getByRole("row").filter({ hasText: text }).first(); }
  shoot(name, options = {}) { return this.page.screenshot({ path: path.join(ROOT, `target/console/${name}.png`), ...options }); }

  /** What the first Copy button within `place` puts into the clipboard. */
  async copy(place = this.page) {
    await place.getByRole("button", { name: "Copy" }).first().click();
    await place.locator("button[data-outcome='✓']").first().waitFor();
    return this.page.evaluate(() => navigator.clipboard.readText());
  }

  /** Fills fields of the open dialog by their labels, and asks for the preview. */
  async preview(values = {}) {
    for (const [label, value] of Object.entries(values)) {
      const field = this.dialog.getByLabel(label, { exact: true });
      if (value === true) await field.check();
      else if (value.label) await field.selectOption(value);
      else await field.fill(String(value));
    }
    await this.press("Preview");
    await this.dialog.locator(".report, .failure").waitFor();
  }

  /** Makes the change of the preview. */
  async apply(action) {
    await this.dialog.getByRole("button", { name: action, exact: true }).click();
    await this.dialog.getByRole("button", { name: "Close" }).waitFor();
  }

  async checkText() {
    const found = await this.page.evaluate(() => [typeof window.hacked, document.querySelectorAll("body script, img:not(.brand img)").length]);
    assert.deepEqual([found, faults.splice(0)], [["undefined", 0], []]);
  }
}

/** A test that leaves screenshots when it fails. */
const test = (name, body) => nodeTest.test(name, async (context) => {
  try {
    await body(context);
    for (const tab of tabs) await tab.checkText();
  } catch (error) {
    for (const [at, tab] of [...tabs].entries()) await tab.shoot(`failed-${name.replace(/\W+/g, "-")}-${at}`);
    throw error;
  } finally {
    for (const tab of tabs) await tab.page.keyboard.press("Escape");
  }
});

/** Runs `setUp` before the file's tests, and ends the process after them: clients that still run would keep it. */
function suite(setUp) {
  nodeTest.before(setUp);
  nodeTest.after(async () => {
    await browser?.close();
    setTimeout(() => process.emit("beforeExit"), 100).unref();
    setTimeout(() => process.exit(), 1000).unref();
  });
}

module.exports = { DESKTOP, MARKUP, PHONE, Tab, suite, test };
