// The start page: whether clients can work, what is wrong, what is busy, what falls behind and what runs out.

import { cluster } from "../cluster.js";
import { h } from "../dom.js";
import { NONE, count, duration, number, sentence } from "../format.js";
import { levelOf } from "../head.js";
import { table } from "../list.js";
import { READ, WRITTEN, advice, none, perSecond, remedy, room, sparkline, to, toBroker, toTopic, warned } from "../parts.js";
import { link } from "../route.js";
import { heldUpBy } from "./groups.js";

const DISKS_MAX = 5;
const DAY_SECONDS = 86_400;
const RATES = [WRITTEN, { ...READ, wide: undefined }];

/** @type {DataPage<OverviewData>} */
export const overview = {
  title: "Overview",
  from: () => "api/overview",
  showsErrors: true,
  view(data, context, error) {
    if (!data && error?.status === 403) return h("div", { class: "empty", role: "alert" }, advice(error));
    const { health } = cluster;
    return [
      verdict(),
      health && problems(health),
      h("ul", { class: "tiles", key: "tiles" },
        total("written", "Written", data?.total),
        total("read", "Read", data?.total),
        tile("Brokers", health?.brokers, "brokers"),
        tile("Controllers", health?.controllers, "controllers"),
        tile("Partitions", health?.partitions, "topics?sort=-not_in_sync")),
      data && gaps(data),
      data ? panels(data, context) : error && h("p", { class: "quiet" }, `Throughput and disk usage are unavailable: ${error.message}`),
    ];
  },
};

/** @param {OverviewData} data */
function gaps({ missing_brokers: missing, is_partial: isPartial }) {
  if (missing.length) return h("p", { class: "warning gaps" }, `Throughput and groups exclude broker${missing.length > 1 ? "s" : ""} ${missing.join(", ")}.`);
  return isPartial && h("p", { class: "warning gaps" }, "The brokers have reached their tracking limit, so these lists may be incomplete.");
}

function verdict() {
  const { health, healthError } = cluster;
  /** @type {(level: Level | null, first: string, second: Child) => Described} */
  const say = (level, first, second) => h("div", { class: "verdict", key: "verdict", "data-level": level }, h("h2", {}, first), h("p", {}, second));
  // The health from before would say that all is well.
  if (cluster.noController && health?.state !== "requests-refused") return say("bad", "There is no active controller.", "Checking which nodes are available…");
  if (healthError && !cluster.isLost) return say("plain", "The cluster's availability is unknown.", healthError.message);
  if (!health) return say(null, "Checking cluster health…", "\u00a0");
  const moves = health.moving_partitions > 0 && [" ", h("a", { href: link("moves") }, `${count(health.moving_partitions, "partition")} being reassigned`)];
  const repairs = health.healing?.repairs.length ?? 0;
  const healing = repairs > 0 && [" ", h("a", { href: link("healing") }, `Self-healing: ${count(repairs, "repair")}`)];
  return say(levelOf(health), sentence(health.clients), [sentence(health.redundancy), health.racks && ` ${sentence(health.racks.summary)}`, moves, healing]);
}

/** Causes come before their consequences, and warnings last. @param {Health} health */
function problems(health) {
  /** Neighbours with the same remedy share a box. @type {Problem[][]} */
  const boxes = [];
  for (const problem of [...health.problems, ...health.warnings]) {
    const last = boxes.at(-1);
    if (last?.[0].remedy === problem.remedy) last.push(problem);
    else boxes.push([problem]);
  }
  return boxes.length > 0 && h("ul", { class: "problems", key: "problems" }, boxes.map((box) => h("li", { "data-level": box.some((it) => it.refuses_requests) ? "bad" : "warn" },
    box.map(({ what }) => h("p", {}, what.charAt(0).toUpperCase(), what.slice(1))),
    h("p", { class: "quiet" }, remedy(box[0].remedy)))));
}

/** @type {(kind: "written" | "read", name: string, traffic?: Traffic | null) => Described} */
const total = (kind, name, traffic) => h("li", { class: kind }, h("a", { href: link("topics", { sort: `-${kind}` }) },
  h("div", {},
    h("strong", {}, traffic ? perSecond(traffic[`${kind}_bytes`]) : NONE),
    h("span", {}, name, traffic && `, ${count(Math.round(traffic[`${kind}_records`]), "record")}/s`)),
  sparkline(traffic?.[`${kind}_history`] ?? [], "The last ten minutes")));

/** @type {(name: string, found: Count | null | undefined, page: string) => Described} */
const tile = (name, found, page) => h("li", { "data-level": found && found.healthy < found.all && "bad" }, h("a", { href: `#${page}` },
  h("div", {}, h("strong", {}, number(found?.healthy)), found && ` of ${number(found.all)}`, h("span", {}, name))));

/** @type {(data: OverviewData, context: Context) => Child} */
function panels(data, context) {
  /** @type {<Row>(title: string, page: string | null, rows: Row[], empty: string, key: (row: NoInfer<Row>) => string | number, columns: Column<NoInfer<Row>>[]) => Described} */
  const panel = (title, page, rows, empty, key, columns) => h("section", { key: title },
    h("h2", {}, page ? h("a", { href: `#${page}` }, title) : title),
    rows.length ? table({ title, key, columns }, rows, context) : h("p", { class: "quiet" }, empty));
  const rates = new Map(data.brokers.map((row) => [row.broker, row]));
  const brokers = (cluster.outline?.brokers ?? []).map((broker) => ({ ...broker, traffic: rates.get(broker.id) ?? null }));
  const busyness = (/** @type {Rated} */ { traffic }) => (traffic ? traffic.written_bytes + traffic.read_bytes : Infinity);
  // A few stay in their places; of many, the lost and the busiest come first.
  if (brokers.length > 5) brokers.sort((a, b) => busyness(b) - busyness(a) || 0);
  return h("div", { class: "panels", key: "panels" },
    panel("Busiest topics", "topics?sort=-written", data.topics.map((row) => ({ ...row, traffic: row })), "There is no traffic.", (row) => row.topic, [
      { label: "Topic", width: "long", show: (row) => toTopic(row.topic) },
      ...RATES,
    ]),
    panel("Brokers", "brokers", brokers, "No broker is registered.", (row) => row.id, [
      { label: "Broker", width: "long", show: (row) => [toBroker(row.id), !row.traffic && h("small", { class: "bad" }, row.lost ? "lost" : "no response"), row.drained && h("small", { class: "warn" }, "drained")] },
      ...RATES,
    ]),
    panel("Lagging groups", "groups?sort=-lag_ms", data.groups.filter((row) => row.trend !== "keeps-up"), "No group is lagging.", (row) => row.group, [
      { label: "Group", width: "long", show: (row) => to("group", { name: row.group }, row.group) },
      { label: "Lag", number: true, width: "short", wide: 1, show: (row) => number(row.lag) },
      { label: "Time lag", number: true, show: (row) => (row.is_lag_time_unknown ? "unknown" : duration(row.lag_ms)) },
      { label: "Reason", width: "reason", show: (row) => heldUpBy({ lag_reason: row.reason, trend: row.trend_text }) },
    ]),
    panel("Fullest disks", "brokers?sort=free_bytes", data.disks?.slice(0, DISKS_MAX) ?? [], "Currently unavailable.", (row) => `${row.broker}${row.path}`, [
      { label: "Broker", width: "long", show: (row) => h("span", { title: row.path }, toBroker(row.broker)) },
      { label: "Space", width: "room", show: (row) => room({ failed: row.has_failed, free_bytes: row.free_bytes, disk_bytes: row.total_bytes, min_free_bytes: 0 }) },
      { label: "Full in", number: true, show: (row) => (row.full_in_seconds === null ? none() : warned(duration(row.full_in_seconds * 1000), row.full_in_seconds < DAY_SECONDS ? "warn" : "plain")) },
    ]),
    panel("Busiest clients", null, data.clients.map((row) => ({ ...row, traffic: row })), "No client is producing or consuming.", (row) => JSON.stringify([row.principal, row.client_id, row.host]), [
      { label: "Client", width: "long", show: (row) => h("span", { title: `${row.client_id} of ${row.principal} at ${row.host}` }, row.client_id || "without an id", h("small", {}, row.host)) },
      ...RATES,
    ]),
    data.certificates.length > 0 && panel("Certificates that expire soon", null, data.certificates, "", (row) => row.node, [
      { label: "Node", width: "long", show: (row) => `Node ${row.node}` },
      { label: "Listener", show: (row) => row.listener },
      { label: "Expires in", number: true, show: (row) => (row.expires_in_seconds < 0 ? warned("expired") : warned(duration(row.expires_in_seconds * 1000), "warn")) },
    ]));
}
