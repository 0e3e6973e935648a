// Shows the page that the address names, and keeps it up to date.

import { ask, refusal, repeat } from "./api.js";
import { cluster, clusterName, mayChange, watch } from "./cluster.js";
import { PHONE } from "./content.js";
import { byId, draw, h } from "./dom.js";
import { SECTIONS, head, notice } from "./head.js";
import { PAGES } from "./pages/index.js";
import { advice } from "./parts.js";
import { link, read, withQuery } from "./route.js";

const REFRESH_MS = 2000;
/** Data that take longer are marked as old. */
const OVERDUE_MS = 3000;

let running = new AbortController();
/** @type {Context} */
let context;
/** The page's last answer, and when it came. @type {{data: unknown, at: number} | null} */
let shown = null;
/** @type {import("./api.js").Refusal | null} */
let error = null;
/** When the request was sent that is under way. @type {number | null} */
let askedAt = null;
/** Draws a page that reads by itself. @type {() => Child} */
let ownView = () => null;

/** @param {Context} of */
const subject = ({ page, params }) => PAGES[page].subject?.(params);

function go() {
  const before = context;
  const { page: name, params } = read(location.hash);
  running.abort();
  running = new AbortController();
  context = { page: Object.hasOwn(PAGES, name) ? name : "overview", params, signal: running.signal, redraw, change };
  const isOther = before?.page !== context.page || subject(before) !== subject(context);
  if (isOther) {
    [shown, error] = [null, null];
    scrollTo(0, 0);
  }
  askedAt = null;
  const page = PAGES[context.page];
  if ("open" in page) ownView = page.open(context);
  else refresh(page, context);
  redraw();
  // So that a screen reader begins with the new page.
  if (before && isOther) document.querySelector("h1")?.focus({ preventScroll: true });
}

/** Typing leaves no trace in the browser's history. @type {Context["change"]} */
function change(params, isTyped) {
  const to = link(context.page, { ...Object.fromEntries(context.params), ...params });
  if (!isTyped && to !== location.hash) location.hash = to;
  else {
    history.replaceState(null, "", to);
    go();
  }
}

/** @type {(page: DataPage<unknown>, context: Context) => void} */
function refresh(page, { params, signal }) {
  const path = withQuery(page.from(params), { filter: params.get("filter"), sort: params.get("sort"), page: params.get("page") });
  /** An answer to the same request. @type {unknown} */
  let before = null;
  repeat(REFRESH_MS, signal, async () => {
    askedAt = Date.now();
    try {
      const answer = await ask(path, signal);
      before = before && page.merge ? page.merge(before, answer) : answer;
      [shown, error] = [{ data: before, at: Date.now() }, null];
    } catch (failure) {
      error = refusal(failure);
      // What was deleted or is forbidden now is not merely old.
      if (error.status === 403 || error.status === 404) [shown, before] = [null, null];
    }
    askedAt = null;
    redraw();
  });
}

function redraw() {
  const page = PAGES[context.page];
  const heading = subject(context) ?? page.title;
  // For those who may only see some topics, the overview is no start.
  if (!location.hash && cluster.health === null) location.replace("#topics");
  document.title = [heading, clusterName(), "Vltava"].filter(Boolean).join(" – ");
  const isOverdue = askedAt !== null && Date.now() - askedAt > OVERDUE_MS;
  const trouble = shown && (error?.message ?? (isOverdue ? "The cluster is responding slowly." : null));
  document.body.classList.toggle("old", cluster.isLost || Boolean(trouble));
  draw(byId("head"), head(page.within ?? context.page));
  draw(byId("main"), [
    h("div", { class: context.page === "overview" ? "unseen" : "title" },
      h("div", {}, page.within && h("a", { href: link(page.within) }, SECTIONS[page.within]), h("h1", { tabindex: "-1" }, heading)),
      mayChange() && h("div", { class: "actions" }, page.actions?.(context.params))),
    page.tabs && h("nav", { class: "tabs", "aria-label": "Parts" },
      page.tabs(context.params).map(([to, title, params]) => h("a", { href: link(to, params), "aria-current": to === context.page && "page" }, title))),
    body(page),
  ]);
  draw(byId("notice"), notice("open" in page ? cluster.answeredAt : shown?.at ?? null, trouble));
}

/** @param {Page} page */
function body(page) {
  if ("open" in page) return ownView();
  if (shown || !error || page.showsErrors) return page.view(shown?.data ?? null, context, error);
  return h("div", { class: "empty", role: "alert" }, advice(error));
}

addEventListener("hashchange", go);
addEventListener("clusterchange", go);
PHONE.addEventListener("change", redraw);
// Ages count on while no answer comes.
setInterval(() => { if (cluster.isLost && !document.hidden) redraw(); }, 1000);
go();
watch(redraw);
