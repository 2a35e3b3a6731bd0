/* The log, newest first. Scrolling loads older entries, and new ones appear at the top. */

import { request } from "../frame/api.js";
import { $, h, userText } from "../frame/dom.js";
import { followLog } from "../frame/feed.js";
import { formatActor, formatTime, plural } from "../frame/format.js";
import { explainAuditor, hasRight, navigate, route, saveRoute, showPane } from "../frame/frame.js";
import { createTable } from "../frame/table.js";
import { KINDS, describeAction, renderFactText, showFact } from "./facts.js";
import { foldErasures, identifyEntry, renderFoldedText, showFolded } from "./folding.js";

const PAGE = 200,
  LONGEST_PAGE = 1000,
  TOP = 20,
  DEBOUNCE = 300,
  ENOUGH = 40,
  DAY = 86_400_000;

export async function showLog(kind = "") {
  if (!hasRight("auditor")) {
    $("main").replaceChildren(h("div.empty", h("h1", "Log"), explainAuditor("The log")));
    return;
  }
  const at = location.hash,
    query = { what: (KINDS[kind] ?? []).join(","), find: route.q };
  let rows = [],
    shown = [],
    fresh = [],
    next,
    busy = false,
    paused = false;
  const unfolded = new Set();
  const count = h("span.sub.small.num", { role: "status" }),
    state = h("span.small.quiet", { role: "status" }),
    none = h("div.empty", { hidden: true }, h("p", "No entries match."), h("p.small", "Erased text cannot be found."));
  const filter = h("input.wide", {
    type: "search",
    id: "filter",
    value: route.q,
    maxlength: 200,
    placeholder: "Words, a user, an agent, an id",
    "aria-label": "Filter the log",
    oninput: () => {
      clearTimeout(filter.timer);
      filter.timer = setTimeout(() => {
        route.q = filter.value.trim();
        saveRoute();
        showLog(kind).then(() => $("filter")?.focus());
      }, DEBOUNCE);
    },
  });
  const kinds = h(
    "select",
    {
      "aria-label": "What happened",
      onchange: () => navigate(["log", ...(kinds.value ? [kinds.value] : [])], { q: route.q, at: null }),
    },
    [
      ["", "Everything"],
      ["learned", "Memories added"],
      ["changed", "Changed"],
      ["retired", "Retired or restored"],
      ["said", "Messages and events"],
      ["deleted", "Deleted"],
      ["access", "Access and policy"],
    ].map(([value, name]) => h("option", { value, selected: value === kind }, name)),
  );
  const pauseButton = h(
    "button",
    {
      "aria-pressed": "false",
      onclick: () => {
        paused = !paused;
        pauseButton.setAttribute("aria-pressed", String(paused));
        pauseButton.textContent = paused ? "Resume" : "Pause";
        show();
      },
    },
    "Pause",
  );
  const pill = h("button.main.more", {
    hidden: true,
    onclick: () => {
      table.body.scrollTop = 0;
      show(true);
    },
  });
  const when = (time) =>
    time > Date.now() - DAY
      ? [formatTime(time, "second")]
      : [formatTime(time, "day"), h("span.wide-only", ` ${formatTime(time, "clock")}`)];
  const table = createTable(
    "log",
    [h("span", "When"), h("span", "What"), h("span", "User"), h("span", "Text"), h("span.opt", "By")],
    shown,
    (entry) => [
      h("span.num.quiet", { title: formatTime(Date.parse(entry.time), "full") }, when(Date.parse(entry.time))),
      h("span", describeAction(entry)),
      h("span", entry.invokerID ? userText(entry.invokerID) : "–"),
      h("span", entry.folded ? renderFoldedText(entry) : renderFactText(entry)),
      h("span.quiet.opt", entry.actor ? formatActor(entry.actor) : "–"),
    ],
    (entry) => (entry.folded ? showFolded(entry, () => unfold(entry.folded)) : showFact(entry)),
    () => loadOlder(),
  );

  function unfold(entries) {
    for (const entry of entries) unfolded.add(identifyEntry(entry));
    showPane(null);
    show();
  }
  function show(asked = false) {
    const top = asked || (table.body.scrollTop < TOP && !paused);
    const adds = top && fresh.length > 0;
    if (adds) {
      rows = [...fresh, ...rows];
      fresh = [];
    }
    pill.textContent = `${fresh.length.toLocaleString("en")} new`;
    pill.hidden = !fresh.length;
    count.textContent = `${plural(rows.length, "entry", "entries")}${next ? ", older ones as you scroll" : ""}`;
    none.hidden = rows.length > 0 || next !== null;
    const before = shown.length;
    shown = foldErasures(rows, unfolded);
    table.set(shown, adds ? shown.length - before : 0);
  }
  async function loadOlder() {
    if (busy || next === null) return;
    busy = true;
    try {
      for (const enough = shown.length + ENOUGH; shown.length < enough && next !== null && route.path[0] === "log";) {
        // a page with few rows has searched only a part of the log, or was folded
        const before = next;
        const limit = rows.length - shown.length > PAGE ? LONGEST_PAGE : PAGE;
        const page = await request("audit/changes", { query: { ...query, before, limit } });
        if (table.whole !== $("main").querySelector(".many")) return;
        if (before !== next) continue; // The rows were reloaded meanwhile, so this page does not follow them.
        rows = [...rows, ...page.entries];
        next = page.next;
        show();
      }
    } catch (error) {
      state.textContent = error.message;
    } finally {
      busy = false;
    }
  }
  /* Something was erased, so remove it from the screen. */
  async function reload() {
    try {
      const page = await request("audit/changes", {
        query: { ...query, limit: Math.min(LONGEST_PAGE, Math.max(PAGE, rows.length + fresh.length)) },
      });
      if (table.whole.isConnected) {
        rows = page.entries;
        fresh = [];
        next = page.next;
        showPane(null);
        show();
      }
    } catch {
      table.timer = setTimeout(reload, 1000);
    }
  }
  const first = await request("audit/changes", { query: { ...query, limit: PAGE } });
  if (location.hash !== at && location.hash.split("?")[0] !== at.split("?")[0]) return;
  rows = first.entries;
  next = first.next;
  $("main").replaceChildren(
    h(
      "div.head",
      h("div.title", h("h1", "Log"), count, state, h("span.gap"), pauseButton),
      h("div.tools", filter, kinds),
    ),
    h("div.spaced"),
    h("div.under", pill, table.whole),
    none,
  );
  show();
  if (shown.length < ENOUGH) loadOlder();
  table.body.addEventListener("scroll", () => {
    if (fresh.length && table.body.scrollTop < TOP) show();
  });
  const hides = query.find || (query.what && !query.what.includes("erased"));
  followLog(
    first.latest,
    query,
    (entries) => {
      fresh = [...entries.filter((entry) => !(entry.took && hides)).reverse(), ...fresh];
      show();
      if (entries.some((entry) => entry.took)) {
        clearTimeout(table.timer);
        table.timer = setTimeout(reload, DEBOUNCE);
      }
    },
    (since) => {
      state.textContent = since ? `Disconnected since ${formatTime(since, "clock")}, trying again` : "";
    },
  );
}
