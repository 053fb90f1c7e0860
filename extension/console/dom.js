// Creates and updates elements. Strings always become text, never markup.

/** The invisible characters that reorder the text after them, or break its line. */
const MISLEADING = /[\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/** Returns the text with escapes in place of the characters by which a key could pose as another one. */
export function visible(text) {
  return text.replace(MISLEADING, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Returns an element. Attributes and children that are `false`, `null` or `undefined` are left out. */
export function h(tag, attributes = {}, ...children) {
  return setUp(document.createElement(tag), attributes, children);
}

/** Like `h`, for an element of an image. */
export function svg(tag, attributes = {}, ...children) {
  return setUp(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

function setUp(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element[name] = value;
    else if (name === "title" && typeof value === "string") element.setAttribute(name, visible(value));
    else if (isPresent(value)) element.setAttribute(name, value === true ? "" : value);
  }
  fill(element, children);
  return element;
}

/** Replaces the children of an element. */
export function fill(element, ...children) {
  element.replaceChildren();
  for (const child of children.flat(Infinity).filter(isPresent)) {
    // The escapes mean the same in JSON, which is all that a text area has.
    element.append(typeof child === "string" ? visible(child) : child);
  }
}

/**
 * Gives `element` the children of `wanted`, and reuses nodes so that focus and scroll positions remain.
 * A node with `data-key` is only reused for the same key: a focused button never starts to act on another row.
 */
export function patch(element, wanted) {
  const unused = [...element.childNodes];
  const children = [...wanted.childNodes].map((node) => {
    const index = unused.findIndex(
      (old) => old.nodeName === node.nodeName && old.dataset?.key === node.dataset?.key,
    );
    return index < 0 ? node : update(unused.splice(index, 1)[0], node);
  });
  for (const node of unused) node.remove();
  const focused = document.activeElement;
  children.forEach((node, index) => {
    if (element.childNodes[index] !== node) element.insertBefore(node, element.childNodes[index] ?? null);
  });
  // An element loses the focus when it is moved.
  if (focused !== document.activeElement) focused.focus({ preventScroll: true });
}

function update(node, wanted) {
  if (node instanceof Text) {
    if (node.data !== wanted.data) node.data = wanted.data;
    return node;
  }
  for (const name of node.getAttributeNames()) {
    // The user decides whether <details> are open.
    if (name !== "open" && !wanted.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  node.onclick = wanted.onclick;
  patch(node, wanted);
  return node;
}

function isPresent(value) {
  return value !== false && value !== null && value !== undefined;
}
