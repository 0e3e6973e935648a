// The address of what is shown, such as `#topic?name=orders&sort=-size_bytes`: it can be sent to others, and the browser's Back works.

/** A path with parameters; those without a value are left out. @type {(path: string, params?: Params) => string} */
export function withQuery(path, params = {}) {
  const set = Object.entries(params).filter(([, value]) => value != null).map(([name, value]) => [name, String(value)]);
  const query = new URLSearchParams(set).toString();
  return query ? `${path}${path.includes("?") ? "&" : "?"}${query}` : path;
}

/** The part of an address that names a page; empty parameters are left out, too. @type {(page: string, params?: Params) => string} */
export const link = (page, params = {}) => withQuery(`#${page}`, Object.fromEntries(Object.entries(params).filter(([, value]) => value !== "")));

/** The page and the parameters of an address. @param {string} hash */
export function read(hash) {
  const [, page = "", query] = /^#?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  return { page, params: new URLSearchParams(query) };
}

/** The name of the topic, group or transactional id that an address is about. @param {URLSearchParams} params */
export const nameIn = (params) => params.get("name") ?? "";

/** The items of a parameter that has one on each line. @type {(params: URLSearchParams, name: string) => string[]} */
export const linesIn = (params, name) => (params.get(name) ?? "").split("\n").filter((line) => line.trim());
