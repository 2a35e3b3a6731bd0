/* Navigation, and what all screens share. The place is in the address after the #, which is never sent to a server. */

import { $, h, userText } from "./dom.js";
import { formatActor, formatTime } from "./format.js";

export const route = { path: ["people"], at: null, q: "", min: 0, id: null, wasShown: false };
export const session = { rights: [], tenant: "", name: "" };
export const hasRight = (right) => session.rights.includes(right);
/** A token may be bound to one agent. Data without an agent, such as a session, is shared by all of them. */
const mayWriteAs = (agent) => !session.agent || session.agent === agent;
/** Whether the credential lets it add data, by default as an agent of its choice. */
export const mayAdd = (agent = session.agent) => session.limit !== "reader" && mayWriteAs(agent);
/** Whether the credential lets it change, undo or erase an agent's data, or without one, any data. */
export const mayChange = (agent) => !session.limit && mayWriteAs(agent);
/** Whether this session may read the log and sessions, but not the screens of users. */
export const isAuditorOnly = () => hasRight("auditor") && !hasRight("program") && !hasRight("person");
/** Whether this session may read anything. An admin's, an eraser's or a publisher's token can sign in, but may not. */
export const mayRead = () => session.limit !== "publisher" && ["program", "person", "auditor"].some(hasRight);
/** What the frame's controls call: `show` loads the screen again, `step` moves in time, `out` signs out, `help` lists the keys. */
export const hooks = { show: () => {}, step: null, out: () => {}, help: () => {} };

/** Return the past time that is shown, for a request. The log counts microseconds, so it is the millisecond's last. */
export const formatShownTime = () =>
  route.at === null ? undefined : new Date(route.at).toISOString().replace("Z", "999Z");

/** Say how to get the right that a feature needs. */
export function explainAuditor(feature) {
  const how =
    session.by === "issuer"
      ? ["Your identity provider grants it with the role ", h("code", "mnemolog.auditor")]
      : ["You get it with a link from ", h("code", "mnemolog console")];
  return h("p.quiet.small", `${feature} needs the auditor right. `, how, ".");
}

let lastHash;
/** The state of each entry in the browser's history that has been shown. A new entry has none. */
const SHOWN = "shown";
/** Whether the user has come to this entry with Back or Forward. */
let hasReturned = performance.getEntriesByType("navigation")[0]?.type === "back_forward";
addEventListener("popstate", ({ state }) => (hasReturned = state === SHOWN));
addEventListener("pageshow", ({ persisted }) => (hasReturned ||= persisted));

export function readRoute() {
  lastHash = location.hash;
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?"),
    params = new URLSearchParams(query);
  const at = Date.parse(params.get("at") ?? ""),
    min = Number(params.get("min") ?? 0);
  const plain = (one) => {
    try {
      return decodeURIComponent(one);
    } catch {
      return one;
    }
  };
  Object.assign(route, {
    path: (path || "people").split("/").map(plain),
    at: Number.isNaN(at) ? null : at,
    q: params.get("q") ?? "",
    min: min >= 0 && min <= 1 ? min : 0,
    id: params.get("id"),
    wasShown: history.state === SHOWN,
  });
  history.replaceState(SHOWN, "");
  // Nothing has watched a search since it was left, so it may quote what has been erased, and would record that again.
  if (hasReturned && route.q && ["person", "log"].includes(route.path[0])) dropQuery();
  hasReturned = false;
}

/** Remove the search from the address. */
export function dropQuery() {
  route.q = "";
  saveRoute();
}

/** Replace an address that names something erased. Unlike `navigate`, this leaves no entry behind and closes no dialog. */
export function replacePath(path) {
  Object.assign(route, { path, q: "", id: null });
  saveRoute();
}

export function makeLink(path, more = {}) {
  const params = new URLSearchParams(),
    given = { at: route.at, ...more };
  if (given.at) params.set("at", new Date(given.at).toISOString());
  for (const name of ["q", "min", "id"])
    if (![undefined, null, ""].includes(given[name])) params.set(name, given[name]);
  return `#/${path.map(encodeURIComponent).join("/")}${params.size ? `?${params}` : ""}`;
}

/** Put the current state into the address, unless somebody has just gone elsewhere: `readRoute` will hear of that in a moment. */
export function saveRoute() {
  if (location.hash !== lastHash) return;
  history.replaceState(
    SHOWN,
    "",
    makeLink(route.path, { q: route.q, min: (route.q && route.min) || null, id: route.id }),
  );
  lastHash = location.hash;
}

export const navigate = (path, more) => {
  location.hash = makeLink(path, more);
};

const PLACES = [
  ["people", "Users"],
  ["log", "Log"],
  ["erasures", "Erasures"],
  ["system", "System"],
];

/** A button that is replaced while it is pressed gets no click, so equal elements stay. */
function replaceIfChanged(parent, ...children) {
  const before = [...parent.childNodes];
  if (before.length !== children.length || children.some((child, n) => !child.isEqualNode(before[n])))
    parent.replaceChildren(...children);
}

export function showNavigation() {
  const home = isAuditorOnly() ? "log" : "people";
  const now = ["person", "talk", "session"].includes(route.path[0]) ? home : route.path[0];
  $("rail").hidden = false;
  $("shell").classList.remove("bare");
  replaceIfChanged(
    $("nav"),
    h(
      "ul",
      PLACES.filter(([path]) => path !== "people" || !isAuditorOnly()).map(([path, name]) =>
        h("li", h("a", { href: makeLink([path], { at: null }), "aria-current": now === path && "page" }, name)),
      ),
    ),
  );
  replaceIfChanged(
    $("foot"),
    h("span", "Tenant ", h("b", session.tenant)),
    h("span", { title: session.name }, userText(formatActor(session.speaker ?? session.name))),
    ...(session.limit ? [h("span.chip", { reader: "Can only read", appender: "Can only read and add" }[session.limit] ?? "Can only publish")] : []),
    ...(session.agent ? [h("span.chip", "Writes only as ", userText(session.agent))] : []),
    ...(session.open ? [h("span.chip.bad", "Authentication is off")] : []),
    h(
      "span.row",
      h("button.link", { onclick: toggleTheme }, "Theme"),
      h("button.link", { onclick: () => hooks.help() }, "Shortcuts"),
    ),
    h(
      "span.row",
      h("a", { href: new URL("../../../docs", import.meta.url).href }, "API"),
      !session.open && h("button.link", { onclick: () => hooks.out() }, "Sign out"),
    ),
  );
  showPastBanner();
}

export function showPastBanner() {
  const on = route.at !== null && ["person", "talk", "session"].includes(route.path[0]);
  document.body.classList.toggle("is-past", on);
  $("past").hidden = !on;
  if (on)
    $("past").replaceChildren(
      h("span", `You are looking at ${formatTime(route.at, "full")}`),
      h("button.little", { onclick: returnToNow }, "Back to now"),
    );
}

export function returnToNow() {
  route.at = null;
  saveRoute();
  hooks.show();
}

let paneOpener = null;
export function showPane(content, name) {
  const was = !$("pane").hidden;
  if (content && !was) paneOpener = document.activeElement;
  $("pane").hidden = !content;
  $("shell").classList.toggle("with-pane", Boolean(content));
  const close = h("button.little", { onclick: closePane, "aria-label": "Close details" }, "Close");
  $("pane").replaceChildren(...(content ? [h("div.pane", h("div.top", h("h2", name), close), content)] : []));
}

export function closePane() {
  route.id = null;
  saveRoute();
  showPane(null);
  (paneOpener?.isConnected ? paneOpener : $("main")).focus();
}

function toggleTheme() {
  const root = document.documentElement;
  const dark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = dark ? "light" : "dark";
  try {
    localStorage.setItem("theme", root.dataset.theme);
  } catch {
    /* some browsers do not allow this */
  }
}

try {
  if (localStorage.getItem("theme")) document.documentElement.dataset.theme = localStorage.getItem("theme");
} catch {
  /* as above */
}
