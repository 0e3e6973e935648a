// Lists: a filter, columns to sort by, pages, and facts about what is listed. The server filters, sorts and cuts into pages.

import { h } from "./dom.js";
import { count, number } from "./format.js";
import { advice, facts } from "./parts.js";
import { link } from "./route.js";

/** As many rows as the server puts on a page. */
const ROWS = 100;
/** So long rows stay in their places after somebody has pointed at them, whatever they are sorted by. */
const HOLD_MS = 5000;

let touched = -HOLD_MS;
const touch = () => { touched = performance.now(); };

/**
 * @template Row, About
 * @param {List<Row, About>} list
 * @returns {DataPage<ListData<Row, About>>}
 */
export const listPage = (list) => ({
  ...list,
  // While somebody reads the table, the rows that are there get new values.
  merge(before, now) {
    if (performance.now() - touched > HOLD_MS) return now;
    const fresh = new Map(now.rows.map((row) => [list.key(row), row]));
    return { ...now, rows: before.rows.map((row) => fresh.get(list.key(row)) ?? row) };
  },
  view: (data, context) => [
    data && list.facts && facts(list.facts(data.about)),
    data && list.more?.(data.about),
    h("div", { class: "tools", key: "tools" },
      list.filter && h("input", {
        type: "search", value: context.params.get("filter") ?? "", placeholder: list.filter, "aria-label": list.filter,
        oninput: (/** @type {{target: HTMLInputElement}} */ { target }) => context.change({ filter: target.value, page: null }, true),
      }),
      data && h("p", { class: "found" }, data.matching !== data.total && `${number(data.matching)} of `, count(data.total, list.thing)),
      data?.incomplete && h("p", { class: "warn", title: data.incomplete }, data.incomplete),
      data && pager(context, data)),
    data && h("div", { onpointermove: touch, onpointerdown: touch, onkeydown: touch }, table(list, data.rows, context, true)),
    data?.matching === 0 && h("div", { class: "empty" }, data.total ? "No rows match the filter." : data.hidden ? advice(data.hidden) : list.empty()),
  ],
});

/**
 * @template Row
 * @param {{title: string, key(row: Row): string | number, columns: Column<Row>[], groups?: RowGroups<Row>}} list
 * @param {Row[]} rows
 * @param {Context} context
 */
export function table({ title, key, columns: all, groups }, rows, context, isSortable = false) {
  const columns = all.filter((column) => !column.has || rows.some(column.has));
  /** @type {(column: Column<Row>, row: Row) => Described} */
  const cell = (column, row) => {
    const shown = column.show(row, context.params);
    return h("td", { class: classes(column), title: typeof shown === "string" && shown.length > 12 ? shown : null }, shown);
  };
  const isGrouped = groups && !context.params.has("sort") && rows.some((row) => groups.of(row) !== null);
  const body = rows.flatMap((row, at) => {
    const line = h("tr", { key: key(row) }, columns.map((column) => cell(column, row)));
    const previous = rows[at - 1];
    if (!isGrouped || (previous && groups.of(previous) === groups.of(row))) return [line];
    // One cell per column: a colspan would bring back the columns that narrow screens hide.
    const cells = columns.map((column, index) => h("td", { class: classes(column) }, index === 0 && h("div", {}, groups.heading(groups.of(row)))));
    return [h("tr", { key: `group of ${key(row)}`, class: "row-group" }, cells), line];
  });
  return h("table", {},
    h("caption", { class: "unseen" }, title),
    h("thead", {}, h("tr", {}, columns.map((column) => heading(column, context, isSortable)))),
    h("tbody", {}, body));
}

/** @type {(context: Context, params: Params) => string} */
const linkWith = (context, params) => link(context.page, { ...Object.fromEntries(context.params), ...params });

/** @type {(context: Context, data: ListData<unknown, unknown>) => Child} */
function pager(context, { page, matching, rows }) {
  const pages = Math.ceil(matching / ROWS);
  if (pages <= 1) return null;
  /** @type {(label: string, sign: string, other: number) => Described} */
  const to = (label, sign, other) => h("a", { href: other >= 0 && other < pages && linkWith(context, { page: other || null }), "aria-label": label }, sign);
  return h("nav", { class: "pager", "aria-label": "Pages" },
    to("Previous page", "‹", page - 1),
    h("span", {}, `${number(page * ROWS + 1)}–${number(page * ROWS + rows.length)}`),
    to("Next page", "›", page + 1));
}

/** @param {Column<never>} column */
const classes = (column) => [column.number && "number", column.wide && `wide${column.wide}`, column.width].filter(Boolean).join(" ") || null;

/** @type {(column: Column<never>, context: Context, isSortable: boolean) => Described} */
function heading(column, context, isSortable) {
  if (!isSortable || !column.name) return h("th", { scope: "col", class: classes(column) }, column.label);
  const sorted = context.params.get("sort");
  const [up, down] = [sorted === column.name, sorted === `-${column.name}`];
  // Numbers are sorted by for the largest ones.
  const next = (column.number ? down : !up) ? column.name : `-${column.name}`;
  return h("th", { scope: "col", class: classes(column), "aria-sort": up ? "ascending" : down ? "descending" : null },
    h("a", { href: linkWith(context, { sort: next, page: null }) }, column.label));
}
