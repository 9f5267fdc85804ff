// DOM helpers. Strings always become text nodes, so nothing that a user wrote is parsed as HTML.

import { errorText } from "./text.js";

const TOAST_MS = 6_000;
const HIDDEN_FRAME_MS = 200;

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

// An icon that screen readers and tooltips name.
export const marker = (name, label, description = "span.marker") =>
  h(description, { role: "img", ariaLabel: label, title: label }, icon(name));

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

let toastTimer;
export function toast(error) {
  setText($("#toast"), errorText(error));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => setText($("#toast"), ""), TOAST_MS);
}

// Calls `render` with the values of some of the SDK's observables, now and after each change, until `signal` is aborted.
export function observe(observables, signal, render) {
  for (const observable of observables) {
    const unsubscribe = observable.subscribe(() => render(...observables.map((each) => each.get())));
    signal?.addEventListener("abort", unsubscribe);
  }
}

// Returns a function that requests a call of `render`, so that a burst of changes costs one. A hidden tab has no frames.
export function oncePerFrame(signal, render) {
  let frame, timer;
  const run = () => {
    cancelAnimationFrame(frame);
    clearTimeout(timer);
    frame = undefined;
    if (!signal.aborted) render();
  };
  return () => {
    if (frame === undefined) [frame, timer] = [requestAnimationFrame(run), setTimeout(run, HIDDEN_FRAME_MS)];
  };
}

// Shows a dialog with a form. Resolves with the value of the button that was pressed, or with "".
export function ask(dialog) {
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    // `close` comes a frame later, when the page may already have taken further input.
    dialog.onsubmit = (event) => {
      event.preventDefault();
      dialog.close(event.submitter.value);
      resolve(dialog.returnValue);
    };
    dialog.onclose = () => dialog.open || resolve(dialog.returnValue);
  });
}

// Resolves with whether the user confirms an action that cannot be undone.
export async function confirm(question, consequence, action) {
  setText($("#confirm h2"), question);
  setText($("#confirm .hint"), consequence);
  setText($("#confirm .danger"), action);
  return (await ask($("#confirm"))) === "confirm";
}

export function openDialog(dialog) {
  dialog.querySelector("form")?.reset();
  setText(dialog.querySelector(".error"), "");
  dialog.showModal();
  for (const type of ["opened", "settled"]) dialog.dispatchEvent(new Event(type));
}

// Returns a function that shows items as the children of `parent`. Each new `item.key` calls `create(item, signal)`,
// which returns { node, update(item) }. That signal is aborted when the row is removed.
export function keyedList(parent, signal, create) {
  let rows = new Map();
  const render = (items) => {
    const previous = rows;
    rows = new Map();
    for (const item of items) {
      let row = previous.get(item.key);
      if (!row) {
        const lifetime = new AbortController();
        row = { lifetime, ...create(item, lifetime.signal) };
      }
      row.update?.(item);
      rows.set(item.key, row);
    }
    for (const [key, { lifetime }] of previous) if (!rows.has(key)) lifetime.abort();
    arrange(parent, Array.from(rows.values(), ({ node }) => node));
  };
  signal?.addEventListener("abort", () => render([]));
  return render;
}

// Like `replaceChildren`, but leaves in place the nodes that are already in order.
function arrange(parent, nodes) {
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
