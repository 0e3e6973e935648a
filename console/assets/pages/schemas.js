// The subjects of the built-in schema registry, and the versions of one with their differences.

import { h } from "../dom.js";
import { NONE, number } from "../format.js";
import { listPage } from "../list.js";
import { code, command, copy, facts, state, to } from "../parts.js";
import { nameIn, withQuery } from "../route.js";

/** @type {Record<string, string>} */
const TYPES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
/** By the first character of a line in a diff. @type {Record<string, string>} */
const LINE_TAGS = { "+": "ins", "-": "del", "@": "small" };

/** @param {{schema_type: string}} schema */
const typeName = ({ schema_type: type }) => TYPES[type] ?? type;

const subjects = listPage(/** @type {List<SubjectRow, {has_registry: boolean}>} */ ({
  title: "Schemas",
  from: () => "api/subjects",
  filter: "Filter by subject",
  thing: "subject",
  empty: () => ["There are no subjects that you may read. To add one: ", command("vltava schemas register orders-value order.avsc")],
  key: (row) => row.name,
  columns: [
    { name: "name", label: "Subject", width: "long", show: ({ name }) => to("subject", { name }, name) },
    { label: "Type", width: "middle", show: ({ latest }) => (latest ? typeName(latest) : state("deleted")) },
    { label: "Latest version", number: true, show: ({ latest }) => (latest ? number(latest.version) : NONE) },
    { label: "Id", number: true, wide: 1, show: ({ latest }) => latest?.id ?? NONE },
  ],
}));

/** @type {typeof subjects} */
export const schemas = {
  ...subjects,
  view: (data, context, error) => (data?.about.has_registry === false
    ? h("div", { class: "empty" }, code("The built-in schema registry is off. To enable it, add `SCHEMA_REGISTRY://HOST:8081` to a broker's `listeners`."))
    : subjects.view(data, context, error)),
};

/** @type {(data: SubjectData, context: Context) => Described} */
function tools(data, { params, change }) {
  const options = data.versions.map(({ version, deleted }) => h("option", { value: version, key: version }, version, deleted && " (deleted)")).reverse();
  /** @type {(label: string, name: string, value: string | number, first?: Child) => Described} */
  const choice = (label, name, value, first) => h("label", {}, `${label} `,
    h("select", { "aria-label": label, value, "onchange": (/** @type {{target: HTMLSelectElement}} */ { target }) => change({ [name]: target.value }) }, first, options));
  return h("div", { class: "tools", key: "tools" },
    choice("Version", "version", params.get("version") ?? data.version),
    choice("Compare with", "compare", params.get("compare") ?? "", h("option", { value: "", key: "none" }, "nothing")),
    h("button", { onclick: (/** @type {{currentTarget: HTMLElement}} */ { currentTarget }) => copy(currentTarget, data.text) }, "Copy schema"));
}

/** @param {Child} text */
const listing = (text) => h("pre", { class: "text schema", tabindex: "0" }, text);

/** @param {string} diff */
const changes = (diff) => (diff ? listing(diff.trimEnd().split("\n").map((line) => h(LINE_TAGS[line[0]] ?? "span", {}, line))) : h("p", {}, "There are no differences."));

/** @type {(title: string, value: object | null) => Child} */
const section = (title, value) => value && [h("h2", {}, title), listing(JSON.stringify(value, null, 2))];

/** @type {DataPage<SubjectData>} */
export const subject = {
  within: "schemas",
  subject: nameIn,
  title: "Subject",
  from: (params) => withQuery("api/subject", { name: nameIn(params), version: params.get("version"), compare: params.get("compare") }),
  view: (data, context) => data && [
    facts([["Type", typeName(data)], ["Id", data.id], ["Versions", number(data.versions.length)], data.compatibility !== null && ["Compatibility", data.compatibility]]),
    tools(data, context),
    data.diff === null ? listing(data.text) : changes(data.diff),
    data.references.length > 0 && [
      h("h2", {}, "References"),
      h("ul", {}, data.references.map(({ name, subject: target, version }) => h("li", {}, h("code", {}, name), ": ", to("subject", { name: target, version }, `${target}, version ${version}`)))),
    ],
    section("Metadata", data.metadata),
    section("Rules", data.rule_set),
  ],
};
