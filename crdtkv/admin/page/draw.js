// Elements. Text is always set as text, so nothing that a node or a user sends becomes markup.

const SVG = "http://www.w3.org/2000/svg";
const present = (children) => children.flat().filter((child) => child !== null);

function made(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) if (value !== null) node.setAttribute(name, value);
  node.append(...present(children));
  return node;
}

export const html = (tag, attributes = {}, ...children) => made(document.createElement(tag), attributes, children);
export const svg = (tag, attributes = {}, ...children) => made(document.createElementNS(SVG, tag), attributes, children);

/** Replace the content of an element. */
export const replace = (element, children) => element.replaceChildren(...present(children));

/**
 * Make the content of an element equal to `children` by changing only what differs, so that focus, selection, scroll
 * position and open details survive a refresh. The listeners of `children` may be lost.
 */
export function patch(element, children) {
  const wanted = present(children).map((child) => (child instanceof Node ? child : document.createTextNode(child)));
  wanted.forEach((child, index) => {
    const old = element.childNodes[index];
    if (!old) element.append(child);
    else if (old.nodeName !== child.nodeName) old.replaceWith(child);
    else if (old instanceof Element) patchElement(old, child);
    else if (old.data !== child.data) old.data = child.data;
  });
  while (element.childNodes.length > wanted.length) element.lastChild.remove();
}

function patchElement(old, wanted) {
  for (const name of old.getAttributeNames()) if (name !== "open" && !wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  patch(old, [...wanted.childNodes]);
}
