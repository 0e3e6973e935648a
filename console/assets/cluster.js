// What all pages know of the cluster: whether the node answers, and the cluster's health.

import { ask, refusal, repeat } from "./api.js";

/** A node that falls silent is shown as lost after the sum of these two at most. */
const HEARTBEAT_MS = 1000;
const PATIENCE_MS = 1500;
const HEALTH_MS = 3000;
/** An election takes less: it is not shown. */
const ELECTION_MS = 1500;

export const cluster = {
  /** The id of the node that serves the page. @type {number | null} */
  node: null,
  /** The last one that the node gave. @type {Outline | null} */
  outline: null,
  /** When the node last answered. @type {number | null} */
  answeredAt: null,
  isLost: false,
  isLoggedOut: false,
  /** Set while the node has no active controller; `since` is `null` if it has had none since its start. @type {{since: number | null} | null} */
  noController: null,
  /** `null` for a user who may not see it. @type {Health | null | undefined} */
  health: undefined,
  /** Why the health is missing or old. @type {import("./api.js").Refusal | null} */
  healthError: null,
};

/** Keeps `cluster` up to date. @param {() => void} redraw */
export function watch(redraw) {
  let asking = new AbortController();
  const watchHealth = () => {
    asking.abort();
    asking = new AbortController();
    const { signal } = asking;
    repeat(HEALTH_MS, signal, async () => {
      try {
        cluster.health = (await ask("api/cluster", signal)).health;
        cluster.healthError = null;
      } catch (error) {
        cluster.healthError = refusal(error);
      }
      redraw();
    });
  };
  watchHealth();
  repeat(HEARTBEAT_MS, new AbortController().signal, async () => {
    const before = cluster.outline && nodeStates();
    const timer = setTimeout(() => { cluster.isLost = true; redraw(); }, PATIENCE_MS);
    try {
      note(await ask("api/node"));
    } catch (error) {
      cluster.isLoggedOut = refusal(error).status === 401;
      cluster.isLost = true;
    }
    clearTimeout(timer);
    if (before && before !== nodeStates() && !cluster.isLost) watchHealth();
    redraw();
  });
}

const nodeStates = () => JSON.stringify([cluster.isLost, cluster.outline?.has_controller, cluster.outline?.brokers]);

/** @param {NodeData} node */
function note({ id, cluster: outline }) {
  Object.assign(cluster, { node: id, answeredAt: Date.now(), isLost: false });
  if (!outline) return;
  cluster.outline = outline;
  const { has_controller: hasController, stale_ms: stale } = outline;
  if (hasController) cluster.noController = null;
  else if (stale === null || stale >= ELECTION_MS) cluster.noController ??= { since: stale === null ? null : Date.now() - stale };
}

export const mayChange = () => Boolean(cluster.outline?.token);

/** Without a name, the beginning of its id. */
export const clusterName = () => cluster.outline?.name ?? cluster.outline?.id.slice(0, 8);
