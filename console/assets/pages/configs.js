// All configs of a topic or a broker, with their sources.

import { editConfig } from "../changes.js";
import { mayChange } from "../cluster.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, duration } from "../format.js";
import { listPage } from "../list.js";
import { withQuery } from "../route.js";

/**
 * A config's value with its unit, where its name has one. What is not positive, or too large to count, means something else
 * than a size or a time.
 * @type {(name: string, text: string) => Child}
 */
export function configValue(name, text) {
  const shown = name.endsWith(".ms") ? duration : name.endsWith(".bytes") ? bytes : null;
  const amount = Number(text);
  return shown && amount > 0 && Number.isSafeInteger(amount) ? h("span", { title: text }, shown(amount)) : text;
}

/** @param {ConfigRow} row */
const value = (row) => (row.value === null ? h("span", { class: "none" }, "secret") : configValue(row.name, row.value));

/** @type {(frame: Omit<Frame, "title">, owner: (params: URLSearchParams) => ConfigOwner) => Page} */
export const configsPage = (frame, owner) => listPage(/** @type {List<ConfigRow>} */ ({
  ...frame,
  title: "Configs",
  from: (params) => withQuery("api/configs", owner(params)),
  filter: "Filter configs",
  thing: "config",
  empty: () => "There are no configs.",
  key: (row) => row.name,
  columns: [
    { name: "name", label: "Config", width: "long", show: (row) => [h("span", { title: row.documentation }, row.name), row.without_effect && h("small", {}, "has no effect")] },
    { name: "value", label: "Value", width: "long", show: (row) => [value(row), h("small", { class: "narrow" }, row.source)] },
    { name: "source", label: "Source", wide: 1, show: (row) => h(row.own ? "strong" : "span", { class: row.source === "default" ? "quiet" : null }, row.source) },
    {
      label: "", width: "short", number: true,
      show: (row, params) => mayChange() && !row.read_only && changeButton("Edit", () => editConfig(owner(params), row), { class: "small", "aria-label": `Edit ${row.name}` }),
    },
  ],
}));
