// The dialog of a change: a form, then a preview with the command line that does the same, then the outcome.

import { post, refusal } from "./api.js";
import { cluster } from "./cluster.js";
import { byId, draw, h } from "./dom.js";
import { advice, copyable, download } from "./parts.js";

const dialog = /** @type {HTMLDialogElement} */ (byId("dialog"));

/** A button that opens the dialog. @type {(label: string, form: () => ChangeForm, attributes?: Attributes) => Described} */
export const changeButton = (label, form, attributes = {}) => h("button", { ...attributes, onclick: () => openDialog(form()) }, label);

/** @param {ChangeForm} form */
export function openDialog(form) {
  const values = { ...form.values };
  /** Only the request of the preview that is shown can be applied. @type {{request: object, report: ChangeReport} | null} */
  let preview = null;
  /** @type {ChangeReport | null} */
  let outcome = null;
  /** @type {{message: string, command?: string} | null} */
  let error = null;
  let isApplying = false;
  let isStopped = false;
  /** Counts edits and previews, so that a late preview of other values is dropped. */
  let version = 0;
  /** @type {(request: object, query?: string) => Promise<ChangeReport>} */
  const send = (request, query = "") => post(`api/changes/${form.kind}${query}`, cluster.outline?.token ?? "", request);

  async function askForPreview() {
    const asked = version += 1;
    [preview, error] = [null, null];
    try {
      const request = form.request(values);
      const report = await send(request);
      if (asked === version) preview = { request: report.topic_id ? { ...request, topic_id: report.topic_id } : request, report };
    } catch (failure) {
      if (asked === version) error = /** @type {Error} */ (failure);
    }
    if (asked === version) redraw();
  }

  async function apply() {
    if (!preview || isApplying) return;
    isApplying = true;
    redraw();
    try {
      // A long change takes many requests, each of which says where the next goes on.
      const { request } = preview;
      let { progress } = preview.report;
      do {
        outcome = await send(progress ? { ...request, progress } : request, "?apply=true");
        ({ progress } = outcome);
        if (progress) redraw();
      } while (progress && !isStopped);
      if (form.next) location.hash = form.next(values);
    } catch (failure) {
      const refused = refusal(failure);
      error = refused.status ? refused : { message: "The node is not responding. The change may have been applied, so check before you retry." };
    }
    [preview, isApplying] = [null, false];
    dispatchEvent(new Event("clusterchange"));
    redraw();
    // Browsers let a second Escape close a dialog, and the outcome must not get lost.
    if (!dialog.open) dialog.showModal();
    dialog.querySelector("footer")?.querySelector("button")?.focus();
  }

  /** @param {{target: HTMLInputElement}} event */
  function edit({ target }) {
    values[target.name] = target.type === "checkbox" && !target.checked ? "" : target.value;
    [preview, error] = [null, null];
    version += 1;
    redraw();
  }

  const fields = () => form.fields(values).filter((one) => one !== false);

  function redraw() {
    const report = outcome ?? preview?.report;
    const submit = (/** @type {Event} */ event) => { event.preventDefault(); askForPreview(); };
    draw(dialog, h("form", { onsubmit: submit, oninput: edit },
      h("h2", { id: "dialog-title" }, form.title),
      !outcome && h("fieldset", { key: "fields", disabled: isApplying }, fields().map((one) => field(one, values[one.name] ?? ""))),
      h("div", { key: "report", role: "status" }, report && reportView(report, report === outcome, form.fileName)),
      error && h("div", { key: "error", class: "failure", role: "alert" }, advice(error)),
      h("footer", { key: "footer" },
        h("button", { key: "close", type: "button", disabled: isApplying, onclick: () => dialog.close() }, outcome ? "Close" : "Cancel"),
        isApplying && outcome && h("button", { key: "stop", type: "button", onclick: () => { isStopped = true; } }, "Stop"),
        // Two buttons in two places: neither a second Enter nor a double click makes the change.
        preview && h("button", { key: "apply", type: "button", class: form.isDangerous ? "primary danger" : "primary", disabled: isApplying, onclick: apply }, form.action),
        !outcome && h("button", { key: "preview", class: preview ? null : "primary", disabled: isApplying }, "Preview"))));
  }

  dialog.oncancel = (event) => { if (isApplying) event.preventDefault(); };
  dialog.onclose = () => { version += 1; };
  draw(dialog, null);
  redraw();
  dialog.showModal();
  if (fields().length === 0) askForPreview();
}

/** @type {(field: Field, value: string) => Described} */
function field({ name, label, type, options, hint, width, ...rest }, value) {
  if (type === "checkbox") return h("label", { key: name, class: "check" }, h("input", { name, type, checked: value !== "" }), label);
  const common = { ...rest, name, value, id: `field-${name}`, spellcheck: "false", autocomplete: "off", autocapitalize: "off" };
  return h("div", { key: name, class: width },
    h("label", { for: common.id }, label),
    options ? h("select", common, Object.entries(options).map(([choice, text]) => h("option", { value: choice }, text)))
      : type === "textarea" ? h("textarea", { ...common, rows: 3 }) : h("input", { ...common, type, step: type && 1 }),
    hint && h("small", {}, hint));
}

/** @type {(report: ChangeReport, isDone: boolean, fileName?: string) => Described} */
function reportView({ summary, warnings, table: [headings, ...rows], command, old_offsets: file }, isDone, fileName = "offsets.csv") {
  return h("section", { class: "report" },
    h("p", { class: isDone ? "good" : null }, h("strong", {}, summary)),
    warnings.map((warning) => h("p", { class: "warn" }, warning)),
    headings && h("div", { class: "scrolls", tabindex: "0" }, h("table", {},
      h("thead", {}, h("tr", {}, headings.map((heading) => h("th", { scope: "col" }, heading)))),
      h("tbody", {}, rows.map((row) => h("tr", {}, row.map((cell) => h("td", {}, cell))))))),
    file && h("p", {}, h("button", { type: "button", onclick: () => download(fileName, [file], "text/csv") }, "Save the old offsets"),
      " ", h("code", {}, "vltava groups reset-offsets --from-file"), " restores them."),
    h("h3", {}, "Equivalent command"),
    copyable(command));
}
