// DOM helpers. Strings always become text nodes, so nothing that a user wrote is parsed as HTML.

export const $ = (selector) => document.querySelector(selector);

// h("p.note", { hidden: true }, "text", child) creates an element. Falsy children are skipped.
export function h(description, properties = {}, ...children) {
  const [tag, ...classes] = description.split(".");
  const element = Object.assign(document.createElement(tag), properties);
  element.classList.add(...classes);
  element.append(...children.filter(Boolean));
  return element;
}

// Returns a symbol from the sprite in index.html.
export function icon(name) {
  const [svg, use] = ["svg", "use"].map((tag) => document.createElementNS("http://www.w3.org/2000/svg", tag));
  use.setAttribute("href", `#icon-${name}`);
  svg.ariaHidden = "true";
  svg.append(use);
  return svg;
}

export const iconButton = (name, label, onclick) =>
  h("button.icon", { type: "button", ariaLabel: label, title: label, onclick }, icon(name));

export function avatar(name, { isGroup = false, isOnline = false } = {}) {
  const letters = [...name];
  const element = h("span.avatar", { ariaHidden: "true" }, isGroup ? icon("group") : letters[0]?.toUpperCase());
  element.classList.toggle("online", isOnline);
  element.style.setProperty("--hue", letters.reduce((hue, each) => (hue * 47 + each.codePointAt(0)) % 360, 11));
  return element;
}

// Rebuilds an element's children only if `inputs` differ from last time. This preserves focus and playback,
// and keeps screen readers from repeating text.
const rendered = new WeakMap();
export function fill(element, inputs, build) {
  const signature = JSON.stringify(inputs);
  if (rendered.get(element) === signature) return;
  rendered.set(element, signature);
  element.replaceChildren(...build().filter(Boolean));
}

export const setText = (element, text) => fill(element, text, () => [text]);

// Like `replaceChildren`, but leaves in place the nodes that are already in order.
export function arrange(parent, nodes) {
  const focused = document.activeElement;
  const wanted = new Set(nodes);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  let next = parent.firstElementChild;
  for (const node of nodes) {
    if (node === next) next = next.nextElementSibling;
    else parent.insertBefore(node, next);
  }
  if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });
}
