// Automatic repairs that run, wait or have ended.

import { approveRepair } from "../changes.js";
import { mayChange } from "../cluster.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, count, duration, local, number } from "../format.js";
import { table } from "../list.js";
import { code, facts, none, warned } from "../parts.js";
import { brokersTabs } from "./brokers.js";

const APPROVABLE = ["delayed", "needs-approval", "maintenance", "overridden"];

/** @param {{kind: string, node: number | null}} repair */
const name = ({ kind, node }) => (node === null ? kind : `${kind} on node ${node}`);

/** @type {DataPage<HealingData>} */
export const healing = {
  within: "brokers",
  title: "Healing",
  tabs: brokersTabs,
  from: () => "api/healing",
  view: (data, context) => data && [
    facts([["Mode", data.mode]]),
    data.mode !== "on" && h("p", {}, code("Nothing is repaired until you run `vltava healing mode on`.")),
    h("ul", { class: "problems", key: "repairs" }, data.repairs.map((repair) => item(repair, data.mode))),
    data.mode !== "off" && !data.repairs.length && h("div", { class: "empty" }, "Nothing needs repair."),
    data.recent.length > 0 && table({
      title: "Recent repairs",
      key: (row) => data.recent.indexOf(row),
      columns: [
        { label: "Recent repair", width: "long", show: (row) => name(row) },
        { label: "Result", show: (row) => (row.complete ? "complete" : warned("incomplete", "warn")) },
        { label: "Replicas", show: (row) => number(row.replicas), number: true, wide: 1 },
        { label: "Duration", show: (row) => duration(row.duration_ms), number: true, wide: 2 },
        { label: "Ended", width: "middle", show: (row) => (row.ended_at_ms === null ? none() : local(row.ended_at_ms).slice(0, 19)), wide: 1 },
      ],
    }, data.recent, context),
  ],
};

/** @type {(repair: Repair, mode: string) => Described} */
function item(repair, mode) {
  const { kind, node, state, starts_in_ms: starts, ends_in_ms: ends } = repair;
  const details = [
    state,
    repair.replicas && count(repair.replicas, "replica"),
    repair.bytes && bytes(repair.bytes),
    starts && `due in ${duration(starts)}`,
    ends && `about ${duration(ends)} left`,
  ];
  const isApprovable = mode === "on" && kind === "lost-broker" && APPROVABLE.includes(state) && mayChange();
  return h("li", { "data-level": repair.needs_operator ? "warn" : "good" },
    h("p", {}, h("strong", {}, name(repair)), `: ${details.filter(Boolean).join(", ")}`),
    h("p", { class: "quiet" }, code(repair.description)),
    isApprovable && node !== null && changeButton("Approve", () => approveRepair(node)));
}
