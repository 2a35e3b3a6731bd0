/* Create and change elements. Texts of users and agents are inserted as plain text, never as markup: do not use innerHTML. */

import { formatRecent, formatTime } from "./format.js";
import { getScreenSignal } from "./scope.js";

export const $ = (id) => document.getElementById(id);

/** Create an element: a name with classes, then attributes, `on…` listeners, `css`, children in any nesting. */
export function h(name, ...rest) {
  const [tag, ...classes] = name.split(".");
  const node = document.createElement(tag || "div");
  if (classes.length) node.className = classes.join(" ");
  for (const part of rest.flat(Infinity)) {
    if (part === null || part === undefined || part === false) continue;
    if (part instanceof Node || typeof part !== "object") {
      node.append(part);
      continue;
    }
    for (const [key, value] of Object.entries(part)) {
      if (key.startsWith("on")) node.addEventListener(key.slice(2), value);
      else if (key === "css")
        for (const [property, set] of Object.entries(value)) node.style.setProperty(property, set);
      else if (value === true) node.setAttribute(key, "");
      else if (value !== false && value !== null && value !== undefined) node.setAttribute(key, value);
    }
  }
  return node;
}

/** A text of a user or agent, in its own writing direction. */
export const userText = (text) => h("bdi", { dir: "auto" }, String(text));

/** Replace the children of an element; they are given as for `h`. */
export const fill = (node, ...children) => node.replaceChildren(...h("div", children).childNodes);

/** Call `redraw`, which replaces the content of `node`. Then restore the focus, and how far each list was scrolled. */
export function keepPlace(node, redraw) {
  const focused = node.contains(document.activeElement) ? document.activeElement : null;
  const identify = (element) => `${element.closest("[data-id]")?.dataset.id} ${element.tagName} ${element.textContent}`;
  const identity = focused && identify(focused);
  const nameList = (list) => list.previousElementSibling?.textContent.split(":")[0];
  const scrolled = new Map([...node.querySelectorAll("section > ul")].map((list) => [nameList(list), list.scrollTop]));
  redraw();
  for (const list of node.querySelectorAll("section > ul")) list.scrollTop = scrolled.get(nameList(list)) ?? 0;
  if (!focused) return;
  const successor = [...node.querySelectorAll(focused.tagName)].find((element) => identify(element) === identity);
  (focused.isConnected ? focused : successor)?.focus({ preventScroll: true });
}

/**
 * Browsers drop a click if its element is redrawn between the press and the release. Deliver such clicks to rows and links,
 * unless their screen has been left. Buttons are excluded, because an old button may apply an outdated preview.
 */
export function keepClicks() {
  let pressed = null;
  let screen = null;
  addEventListener("pointerdown", ({ button, target }) => {
    pressed = button === 0 ? target.closest("a[href^='#'], [role=option], [role=row]") : null;
    screen = getScreenSignal();
  });
  addEventListener("pointerup", (event) => {
    if (pressed && !pressed.isConnected && !screen.aborted) pressed.dispatchEvent(new MouseEvent("click", event));
    pressed = null;
  });
}

export const renderTime = (time) =>
  h("time", { datetime: new Date(time).toISOString(), title: formatTime(time, "full") }, formatRecent(time));

/** A titled list; nothing if it has no items. */
export const renderSection = (title, items) => items.some(Boolean) && h("section", h("h3", title), h("ul", items));

/** Pairs of a name and a value, without those that have no value. */
export const renderProperties = (pairs) =>
  h(
    "dl.facts",
    pairs.map(([name, value]) => value && [h("dt", name), h("dd", value)]),
  );

/** A dated row of a list; with `href`, all of it is a link. */
export const renderRow = (time, content, note, href) =>
  h(
    "li",
    h(
      href ? "a.memory" : "div.memory",
      { href },
      h("span.when.num", renderTime(time)),
      h("span.words", content),
      h("span.by", note),
    ),
  );

export function showToast(text) {
  $("toast").replaceChildren(h("p", text));
  clearTimeout(showToast.off);
  showToast.off = setTimeout(() => $("toast").replaceChildren(), 3000 + 50 * text.length);
}

export async function copyText(text, what) {
  try {
    await navigator.clipboard.writeText(text);
    showToast(`${what} copied`);
  } catch {
    showToast("This browser does not let pages copy");
  }
}

export function downloadJson(name, value) {
  const link = h("a", {
    href: URL.createObjectURL(new Blob([JSON.stringify(value, null, 2)], { type: "application/json" })),
    download: name,
  });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 1000);
}
