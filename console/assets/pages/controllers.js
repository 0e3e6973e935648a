// The controller quorum.

import { NONE, number } from "../format.js";
import { listPage } from "../list.js";
import { state, warned } from "../parts.js";

export const controllers = listPage(/** @type {List<ControllerRow, QuorumAbout>} */ ({
  title: "Controllers",
  from: () => "api/controllers",
  thing: "controller",
  empty: () => "No controller is known.",
  facts: (about) => [
    ["Active", about.leader === null ? warned("none") : `Controller ${about.leader}`],
    ["Epoch", number(about.epoch)],
    ["Committed entries", number(about.high_watermark)],
  ],
  key: (row) => `${row.id}/${row.directory}`,
  columns: [
    { name: "id", label: "Controller", show: (row) => `Controller ${row.id}` },
    { name: "role", label: "Role", show: (row) => (row.silence ? warned(`${row.role}, silent`) : state(row.role)) },
    { name: "log_end_offset", label: "Entries", show: (row) => number(row.log_end_offset), number: true },
    { name: "lag", label: "Lag", show: (row) => number(row.lag), number: true },
    { name: "address", label: "Address", show: (row) => row.address, width: "middle", wide: 1 },
    { name: "silence", label: "Last error", show: (row) => row.silence ?? NONE, width: "long", wide: 2 },
  ],
}));
