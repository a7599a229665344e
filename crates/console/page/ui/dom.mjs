// Builds elements. A string always becomes a text node, so no data can become markup.

/** @typedef {Node | string | number | null | undefined | false | Child[]} Child */
/** @typedef {Record<string, string | number | boolean | undefined>} Attributes */

// Controls, invisible characters and changes of direction could make a text look like another text.
const DECEPTIVE = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

const ICONS = {
  overview: "M4 4h7v7H4zM15 4h5v7h-5zM4 15h5v5H4zM13 15h7v5h-7z",
  keys: "M11 13a4.5 4.5 0 1 0 .01.01M11 13l9-9M17 7l3 3M14 10l2 2",
  access: "M12 4a4 4 0 1 0 .01 0M4 21c0-4 4-6 8-6s8 2 8 6",
  calendar: "M4 6h16v14H4zM4 11h16M8 3v5M16 3v5",
  audit: "M6 3h9l4 4v14H6zM9 11h7M9 16h7",
  drills: "M3 12h4l3-8 4 16 3-8h4",
};

/**
 * @param {string} selector a tag with optional classes, such as `div.row`
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  return fill(document.createElement(tag), { class: classes.join(" ") || undefined, ...attributes }, children);
}

/**
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** @param {keyof typeof ICONS} name */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: ICONS[name] }));
}

/**
 * @param {Element} parent
 * @param {Child[]} children
 */
export function replace(parent, ...children) {
  parent.replaceChildren(...toNodes(children));
}

/**
 * Like `replace`, but changes only what differs, so that a poll disturbs no focus, selection or screen reader.
 * A kept element keeps its old handlers, so `children` must have none.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function update(parent, ...children) {
  const old = [...parent.childNodes];
  const next = toNodes(children);
  if (old.length !== next.length) {
    replace(parent, next);
    return;
  }
  for (const [index, node] of next.entries()) {
    const present = old[index];
    if (node.isEqualNode(present)) continue;
    const differsOnlyInside = node.cloneNode().isEqualNode(present.cloneNode());
    if (differsOnlyInside && present instanceof Element) update(present, [...node.childNodes]);
    else present.replaceWith(node);
  }
}

/**
 * @param {string} name
 * @param {string} content
 */
export function download(name, content) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  URL.revokeObjectURL(href);
}

/**
 * @template {Element} T
 * @param {T} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  replace(element, children);
  return element;
}

/**
 * @param {Child} child
 * @returns {Node[]}
 */
function toNodes(child) {
  if (Array.isArray(child)) return child.flatMap(toNodes);
  if (child instanceof Node) return [child];
  if (!child && child !== 0) return [];
  return [new Text(String(child).replace(DECEPTIVE, (found) => `\\u{${found.codePointAt(0)?.toString(16)}}`))];
}
