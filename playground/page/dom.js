// All text reaches the page through these functions, and none of it becomes markup.
export const $ = id => document.getElementById(id);

// Characters without a shape of their own could reorder or hide others.
const plain = text => String(text).replace(/[^\P{Cc}\n\t]|\p{Cf}/gu, "\ufffd");

export function setText(node, text) {
  if (node.shown !== text) node.textContent = plain(node.shown = text);
}

export function setAttribute(node, name, value) {
  if (node.getAttribute(name) !== value) node.setAttribute(name, value);
}

export function element(name, text = "", className = "", ...children) {
  const node = document.createElement(name);
  if (text) setText(node, text);
  if (className) node.className = className;
  node.append(...children);
  return node;
}

export function button(text, onclick, className = "") {
  return Object.assign(element("button", text, className), { onclick });
}

// Makes the children again if their data has changed.
export function fill(parent, data, make) {
  const key = JSON.stringify(data);
  if (parent.filled !== key) parent.replaceChildren(...make(data));
  parent.filled = key;
}

export const seconds = ms => `${(ms / 1000).toFixed(ms % 100 ? 2 : 1)} s`;
