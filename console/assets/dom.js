// Builds the page, and changes of it only what differs: focus, selection and scroll position stay while data refresh.
//
// Text goes into text nodes and attributes, and nothing here parses markup: what users wrote can't become a part of the page.

/**
 * What each element was last drawn from. Not a property of it: a form has its fields as properties.
 * @type {WeakMap<Node, Attributes>}
 */
const drawn = new WeakMap();

const SVG_TAGS = new Set(["svg", "path"]);

/** @type {(child: Child) => Leaf[]} */
const leaves = (child) => (Array.isArray(child) ? child.flatMap(leaves) : child == null || child === false ? [] : [child]);

/**
 * Describes an element. Children that are `null` or `false` are left out. The attribute `key` names it among its siblings.
 * @type {(tag: string, attributes: Attributes, ...children: Child[]) => Described}
 */
export const h = (tag, attributes, ...children) => ({ tag, attributes, children: leaves(children) });

/** An element of `index.html`. @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {Leaf} child */
const keyOf = (child) => (typeof child === "object" ? child.attributes.key : undefined);

/**
 * Makes `children` the contents of `parent`.
 * @param {Element} parent
 * @param {Child} children
 */
export function draw(parent, children) {
  const wanted = leaves(children);
  const keys = new Set(wanted.map(keyOf));
  /** @type {Map<unknown, ChildNode>} */
  const keyed = new Map();
  for (const node of [...parent.childNodes]) {
    const key = drawn.get(node)?.key;
    if (key === undefined) continue;
    if (keys.has(key)) keyed.set(key, node);
    else node.remove();
  }
  let next = parent.firstChild;
  for (const child of wanted) {
    const key = keyOf(child);
    const found = key === undefined ? next : keyed.get(key);
    const node = found && fits(found, child) ? found : create(child);
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
    if (typeof child === "object") update(/** @type {Element} */ (node), child);
    else if (node.nodeValue !== String(child)) node.nodeValue = String(child);
  }
  while (next) {
    const rest = next.nextSibling;
    next.remove();
    next = rest;
  }
}

/** @type {(node: Node, child: Leaf) => boolean} */
function fits(node, child) {
  if (typeof child !== "object") return node.nodeType === Node.TEXT_NODE;
  return node.nodeName.toLowerCase() === child.tag && drawn.get(node)?.key === child.attributes.key;
}

/** @type {(child: Leaf) => ChildNode} */
function create(child) {
  if (typeof child !== "object") return document.createTextNode("");
  return SVG_TAGS.has(child.tag) ? document.createElementNS("http://www.w3.org/2000/svg", child.tag) : document.createElement(child.tag);
}

/** @type {(node: Element, child: Described) => void} */
function update(node, { attributes, children }) {
  const before = drawn.get(node) ?? {};
  drawn.set(node, attributes);
  for (const name of new Set([...Object.keys(before), ...Object.keys(attributes)])) {
    if (name !== "key" && name !== "value" && before[name] !== attributes[name]) set(node, name, attributes[name]);
  }
  draw(node, children);
  // Last, since a choice has to be there before it can be taken. What is being typed stays.
  const { value } = attributes;
  if (value !== undefined && value !== before.value && Reflect.get(node, "value") !== String(value)) Reflect.set(node, "value", value);
}

/** @type {(node: Element, name: string, value: unknown) => void} */
function set(node, name, value) {
  if (name.startsWith("on")) Reflect.set(node, name, value ?? null);
  else if (value == null || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? "" : String(value));
}
