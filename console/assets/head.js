// The head of every page, and the notice that says when the page is out of date.

import { logOut } from "./api.js";
import { cluster, clusterName } from "./cluster.js";
import { h } from "./dom.js";
import { count, duration } from "./format.js";
import { clock } from "./parts.js";
import { link } from "./route.js";

/** @type {Record<string, string>} */
export const SECTIONS = { overview: "Overview", topics: "Topics", groups: "Groups", schemas: "Schemas", brokers: "Brokers", controllers: "Controllers", transactions: "Transactions" };

/** @param {string} section */
export function head(section) {
  const { outline } = cluster;
  const status = summary();
  return [
    h("a", { class: "brand", href: "#overview" }, h("img", { src: "console/icon.svg", alt: "" }), h("span", {}, "Vltava")),
    h("span", { class: "cluster", title: outline && `Cluster ${outline.id}, from node ${cluster.node}` }, clusterName()),
    h("nav", { "aria-label": "Sections" }, Object.entries(SECTIONS).map(([name, title]) => h("a", { href: link(name), "aria-current": name === section && "page" }, title))),
    h("span", { class: "user" }, outline?.user),
    outline?.can_log_out && h("button", { class: "logout", onclick: logOut }, "Log out"),
    status && h("a", { class: `health ${status[0]}`, href: "#overview" }, status[1]),
  ];
}

/** What the node knows by itself comes first: the health takes longer, most of all while nodes fail. @returns {[Level, Child] | null} */
function summary() {
  const { health, answeredAt } = cluster;
  if (cluster.isLoggedOut) return ["plain", "Not logged in"];
  if (cluster.isLost) return ["plain", answeredAt ? ["No response since ", clock(answeredAt)] : "No response"];
  if (cluster.noController) return ["bad", "No active controller"];
  const lost = cluster.outline?.brokers.filter((broker) => broker.lost) ?? [];
  if (lost.length) return [health?.state === "requests-refused" ? "bad" : "warn", lost.length === 1 ? `Broker ${lost[0].id} is lost` : `${lost.length} brokers are lost`];
  const silent = cluster.outline?.brokers.filter((broker) => broker.silent) ?? [];
  if (silent.length) return ["warn", silent.length === 1 ? `Broker ${silent[0].id} is not responding` : `${silent.length} brokers are not responding`];
  if (cluster.healthError) return ["plain", "Health unknown"];
  if (!health) return null;
  if (health.problems.length) return [levelOf(health), count(health.problems.length, "problem")];
  return ["good", health.warnings.length ? `Healthy, ${count(health.warnings.length, "warning")}` : "Healthy"];
}

/** @type {(health: Health) => Level} */
export const levelOf = ({ state }) => (state === "healthy" ? "good" : state === "requests-refused" ? "bad" : state === "unknown" ? "plain" : "warn");

/** Screen readers would announce it every second. @param {number} ms */
const ago = (ms) => h("span", { "aria-hidden": "true" }, ` (${duration(Math.max(1, Math.round((Date.now() - ms) / 1000)) * 1000)} ago)`);

/**
 * @param {number | null} shownAt When the page's data came, if it has any.
 * @param {string | null} trouble Why there are no newer ones, if they are overdue.
 * @returns {Child}
 */
export function notice(shownAt, trouble) {
  const age = shownAt !== null && [" The data shown is from ", clock(shownAt), ago(shownAt), "."];
  if (cluster.isLoggedOut) return ["The login is no longer valid.", age, " ", h("button", { onclick: () => location.reload() }, "Log in")];
  if (cluster.isLost) return [`${cluster.node === null ? "The node" : `Node ${cluster.node}`} is not responding.`, age, otherNodes()];
  if (cluster.noController) {
    const { since } = cluster.noController;
    const known = since === null ? ["before it started"] : [clock(since), ago(since)];
    return [`Node ${cluster.node} has no active controller. Topics, leaders and brokers were last updated `, since !== null && "at ", known, ".", trouble && age, otherNodes()];
  }
  return trouble && age && [trouble, age];
}

/** @param {string} host With or without a port. */
const isLoopback = (host) => /^(127\.|localhost(:|$)|\[::1\])/.test(host);

/** Links to the same page on the other nodes. */
function otherNodes() {
  const links = (cluster.outline?.brokers ?? []).flatMap(({ id, lost, console: address }) => {
    const isReachable = address !== null && (!isLoopback(address) || isLoopback(location.host));
    return id !== cluster.node && !lost && isReachable ? [[" ", h("a", { href: `${location.protocol}//${address}/${location.hash}` }, `node ${id}`)]] : [];
  });
  return links.length > 0 && [" Try", links.slice(0, 5)];
}
