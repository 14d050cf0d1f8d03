// Views describe their elements with `h`, and `render` changes the document to match. Elements stay the same from one drawing to the
// next, so focus, selection and scrolling stay, too. Each string becomes text: nothing is parsed as HTML.

/**
 * Attributes. Beside them, `key` identifies an element among its siblings, `style` has properties of CSS, and `onclick` is a function.
 * @typedef {Record<string, string | boolean | undefined | Record<string, string> | ((event: MouseEvent) => void)>} Props
 */

/**
 * @typedef {object} Tag
 * @property {string} name
 * @property {Props} props
 * @property {(Tag | string)[]} children
 */

/** @typedef {Tag | string | false | null | undefined} Part */

/** @type {WeakMap<Node, string>} */
const keys = new WeakMap();
/** @type {WeakMap<Node, Props>} */
const shownProps = new WeakMap();

/**
 * Names, labels and reasons come from other machines. Characters without a shape of their own could reorder or hide others.
 * @param {string} text
 */
export const plain = text => text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, hidden => `\\u{${hidden.codePointAt(0)?.toString(16)}}`);

/**
 * @param {string} selector The name of the element, and its classes: `span.dim`.
 * @param {Props} props
 * @param {(Part | Part[])[]} children
 * @returns {Tag}
 */
export function h(selector, props, ...children) {
  const [name, ...classes] = selector.split(".");
  const className = [...classes, props.class].filter(Boolean).join(" ") || undefined;
  return { name, props: { ...props, class: className }, children: children.flat().flatMap(child => child ? [child] : []) };
}

/**
 * Text from another machine inside a sentence: its script does not reorder the sentence.
 * @param {string} text
 */
export const quote = text => h("bdi", {}, text);

/**
 * The text that these parts show.
 * @param {Part[]} parts
 * @returns {string}
 */
export const textOf = parts => parts.map(part => typeof part === "string" ? plain(part) : part ? textOf(part.children) : "").join("");

/** @param {string} id */
export function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/**
 * @param {HTMLElement} parent
 * @param {(Part | Part[])[]} parts
 */
export function render(parent, ...parts) {
  const focused = document.activeElement;
  setChildren(parent, h("div", {}, ...parts).children);
  // An element loses the focus when it moves.
  if (focused instanceof HTMLElement && document.activeElement !== focused) {
    (focused.isConnected ? focused : parent).focus({ preventScroll: true });
  }
}

/**
 * @param {HTMLElement} parent
 * @param {(Tag | string)[]} children
 */
function setChildren(parent, children) {
  const unused = new Map([...parent.childNodes].map(node => [keys.get(node), node]));
  /** @type {Map<string, number>} */
  const counts = new Map();
  const nodes = children.map(child => {
    const kind = typeof child === "string" ? "" : `${child.name} ${child.props.key ?? ""}`;
    counts.set(kind, (counts.get(kind) ?? 0) + 1);
    const key = `${kind} ${counts.get(kind)}`;
    const node = unused.get(key) ?? (typeof child === "string" ? new Text() : document.createElement(child.name));
    unused.delete(key);
    keys.set(node, key);
    update(node, child);
    return node;
  });

  for (const node of unused.values()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * Setting the same value again would cost the browser a layout.
 * @param {ChildNode} node
 * @param {Tag | string} wanted
 */
function update(node, wanted) {
  if (typeof wanted === "string") {
    const text = plain(wanted);
    if (node.nodeValue !== text) node.nodeValue = text;
  } else if (node instanceof HTMLElement) {
    const shown = shownProps.get(node) ?? {};
    for (const name of Object.keys({ ...shown, ...wanted.props })) {
      if (name !== "key" && wanted.props[name] !== shown[name]) setProp(node, name, wanted.props[name]);
    }
    shownProps.set(node, wanted.props);
    setChildren(node, wanted.children);
  }
}

/**
 * @param {HTMLElement} node
 * @param {string} name
 * @param {Props[string]} value
 */
function setProp(node, name, value) {
  if (name === "onclick") {
    node.onclick = typeof value === "function" ? value : null;
  } else if (typeof value === "object") {
    for (const [property, text] of Object.entries(value)) {
      if (node.style.getPropertyValue(property) !== text) node.style.setProperty(property, text);
    }
  } else if (value) {
    node.setAttribute(name, typeof value === "string" ? plain(value) : "");
  } else {
    node.removeAttribute(name);
  }
}
