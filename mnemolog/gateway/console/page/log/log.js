/* The log, newest first. Scrolling loads older entries, and new ones appear at the top. */

import { request } from "../frame/api.js";
import { $, fill, h, keepPlace, userText } from "../frame/dom.js";
import { followLog, isRemoval } from "../frame/feed.js";
import { formatActor, formatTime, plural } from "../frame/format.js";
import { explainAuditor, hasRight, hooks, route, saveRoute, showPane } from "../frame/frame.js";
import { createRestarter, wait } from "../frame/scope.js";
import { createTable } from "../frame/table.js";
import { KINDS, describeAction, nameKind, renderFactText, showFact } from "./facts.js";
import { describeFolded, foldRuns, renderFoldedText, showFolded } from "./folding.js";
import { describeReversal, linkReversals } from "./reversals.js";
import { identifyEntry, Rows } from "./rows.js";

const PAGE = 200,
  LONGEST_PAGE = 1000,
  TOP = 20,
  DEBOUNCE = 300,
  ENOUGH = 40,
  DAY = 86_400_000;
const KIND_LABELS = [
  ["", "Everything"],
  ["learned", "Memories added"],
  ["changed", "Changed"],
  ["retired", "Retired or restored"],
  ["said", "Messages and events"],
  ["deleted", "Deleted"],
  ["access", "Access and policy"],
];

const formatWhen = (time) =>
  time > Date.now() - DAY
    ? [formatTime(time, "second")]
    : [formatTime(time, "day"), h("span.wide-only", ` ${formatTime(time, "clock")}`)];

const renderCells = (entry) => [
  h("span.num.quiet", { title: formatTime(Date.parse(entry.time), "full") }, formatWhen(Date.parse(entry.time))),
  h("span", entry.folded ? describeFolded(entry) : describeAction(entry), describeReversal(entry)),
  h("span", entry.invokerID ? userText(entry.invokerID) : "–"),
  h("span", entry.folded ? renderFoldedText(entry) : renderFactText(entry)),
  h("span.quiet.opt", entry.actor ? formatActor(entry.actor) : "–"),
];

/**
 * Return whether an entry gets a row. The server has applied the filter, except to the removals in the feed. It also
 * counts a withdrawn event as changed.
 */
function matches(entry, kinds, text) {
  if (entry.meaning?.action === "bookkeeping") return false;
  if ((isRemoval(entry) || entry.undo) && kinds && !kinds.includes(nameKind(entry))) return false;
  const names = [entry.stream, entry.subject, entry.actor, formatActor(entry.actor), entry.command];
  return !isRemoval(entry) || names.some((name) => name.toLowerCase().includes(text.toLowerCase()));
}

/**
 * Return a predicate for the rows that count as matches of a search's filter, or null if it has no filter or no rows. Once
 * all of those rows have been erased, the filter itself quotes erased text.
 */
function chooseMatcher({ query, rows }) {
  if (!query?.find || !rows.shown.length) return null;
  // If the filter is a user's name, other users' texts that mention it do not count.
  const isOfUser = ({ invokerID }) => invokerID?.toLowerCase() === query.find.toLowerCase();
  return rows.shown.some(isOfUser) ? isOfUser : () => true;
}

export async function showLog(kind = "") {
  if (!hasRight("auditor")) {
    fill($("main"), h("div.empty", h("h1", "Log"), explainAuditor("The log")));
    return;
  }
  const restartSearch = createRestarter();
  const restartTyping = createRestarter();
  const unfolded = new Set();
  /**
   * The current search: its `query`, `signal` and `rows`, the cursor `next` of older rows, and whether it `isLoading` them.
   * If it repeats the previous search, it has that one's `earlierMatcher`.
   */
  let search = null;
  let lines = [];
  let opened = null;
  let shownReversal = "";
  let isPaused = false;

  const count = h("span.sub.small.num", { role: "status" });
  const state = h("span.small.quiet", { role: "status" });
  const none = h("div.empty", { hidden: true }, h("p", "No entries match."), h("p.small", "Erased text cannot be found."));
  const filter = h("input.wide", {
    type: "search",
    id: "filter",
    value: route.q,
    maxlength: 200,
    placeholder: "Words, a user, an agent, an id",
    "aria-label": "Filter the log",
    oninput: () => wait(DEBOUNCE, restartTyping()).then(changeFilter),
  });
  const kinds = h(
    "select",
    { "aria-label": "What happened", onchange: changeFilter },
    KIND_LABELS.map(([value, name]) => h("option", { value, selected: value === kind }, name)),
  );
  const pauseButton = h("button", { "aria-pressed": "false", onclick: togglePause }, "Pause");
  const pill = h("button.main.more", {
    hidden: true,
    onclick: () => {
      table.body.scrollTop = 0;
      draw(true);
    },
  });
  const heads = [h("span", "When"), h("span", "What"), h("span", "User"), h("span", "Text"), h("span.opt", "By")];
  const table = createTable("log", heads, lines, renderCells, choose, loadOlder);
  table.body.addEventListener("scroll", () => search.rows.fresh.length && table.body.scrollTop < TOP && draw());

  function togglePause() {
    isPaused = !isPaused;
    pauseButton.setAttribute("aria-pressed", String(isPaused));
    pauseButton.textContent = isPaused ? "Resume" : "Pause";
    draw();
  }

  function choose(line) {
    open(line);
    updateDetails(); // The row may have been erased while the mouse button was down.
  }

  function open(line) {
    opened = line;
    shownReversal = describeReversal(line);
    if (!line.folded) showFact(line);
    else
      showFolded(line, () => {
        for (const entry of line.folded) unfolded.add(identifyEntry(entry));
        closeDetails();
        draw();
      });
  }

  function closeDetails() {
    opened = null;
    showPane(null);
  }

  /** Keep the details in step with their row, which may have been erased or reversed, or have grown if it is folded. */
  function updateDetails() {
    const line = opened.folded
      ? lines.find(({ folded }) => folded?.includes(opened.folded[0]))
      : search.rows.shown.find((entry) => entry === opened);
    if (!line || $("pane").hidden) {
      closeDetails();
      return;
    }
    const hasGrown = line.folded?.length !== opened.folded?.length || line.isPartial !== opened.isPartial;
    if (hasGrown || describeReversal(line) !== shownReversal) keepPlace($("pane"), () => open(line));
  }

  function draw(isAsked = false) {
    const { rows, next } = search;
    const adds = rows.fresh.length > 0 && (isAsked || (table.body.scrollTop < TOP && !isPaused));
    if (adds) rows.showFresh();
    pill.textContent = `${rows.fresh.length.toLocaleString("en")} new`;
    pill.hidden = !rows.fresh.length;
    count.textContent = `${plural(rows.shown.length, "entry", "entries")}${next ? ", older ones as you scroll" : ""}`;
    none.hidden = rows.shown.length > 0 || next !== null;
    const before = lines.length;
    linkReversals([...rows.fresh, ...rows.shown]);
    lines = foldRuns(rows.shown, unfolded, next !== null);
    if (opened) updateDetails();
    table.set(lines, adds ? Math.max(0, lines.length - before) : 0);
  }

  async function loadOlder() {
    const current = search;
    if (current.isLoading || current.next === null) return;
    current.isLoading = true;
    const { query, signal, rows } = current;
    try {
      // A page with few rows has searched only a part of the log, or was folded.
      for (const enough = lines.length + ENOUGH; lines.length < enough && current.next !== null; ) {
        const limit = rows.shown.length - lines.length > PAGE ? LONGEST_PAGE : PAGE;
        const page = await request("audit/changes", { query: { ...query, before: current.next, limit }, signal });
        rows.addOlder(page.entries);
        current.next = page.next;
        draw();
      }
    } catch (error) {
      state.textContent = error.message;
      return;
    } finally {
      current.isLoading = false;
    }
    draw(); // The table asks again if a visible row is still incomplete.
  }

  /** End the last search with its feed, and start one for the filter's current values. */
  async function startSearch() {
    const signal = restartSearch();
    const wanted = KINDS[kinds.value];
    const query = { what: wanted?.join(","), find: route.q };
    const isRepeated = search?.query?.find === query.find && search.query.what === query.what;
    const earlierMatcher = isRepeated ? (chooseMatcher(search) ?? search.earlierMatcher) : null;
    const first = await request("audit/changes", { query: { ...query, limit: PAGE }, signal });
    const rows = new Rows((entry) => matches(entry, wanted, query.find));
    rows.addOlder(first.entries);
    search = { query, signal, rows, next: first.next, isLoading: false, earlierMatcher };
    state.textContent = "";
    table.body.scrollTop = 0;
    draw();

    /** Clear the filter if all that it found has been erased, and return whether it did. */
    function dropErasedFilter(isMatch) {
      if (!isMatch || [...rows.shown, ...rows.fresh].some(isMatch)) return false;
      filter.value = filter.defaultValue = "";
      changeFilter();
      return true;
    }
    function onEntries(entries) {
      const isMatch = chooseMatcher(search);
      rows.addLive(entries);
      draw();
      // Only the server knows which sessions were in a deleted space.
      if (!dropErasedFilter(isMatch) && entries.some(({ what }) => what === "space-deleted")) changeFilter();
    }
    function onLost(since) {
      state.textContent = since ? `Disconnected since ${formatTime(since, "clock")}, trying again` : "";
    }
    followLog(first.latest, query, onEntries, { onLost, signal });
    // Erasing a user deletes their space, which restarts the search. The erasure may finish before the new feed begins.
    Promise.resolve(lines.length < ENOUGH && loadOlder()).then(() => dropErasedFilter(earlierMatcher));
  }

  function changeFilter() {
    Object.assign(route, { path: ["log", kinds.value].filter(Boolean), q: filter.value.trim() });
    saveRoute();
    startSearch().catch((error) => {
      if (error.status === 401) hooks.show();
      // The old rows no longer have a feed, so they would outlast an erasure.
      search = { rows: new Rows(), next: null };
      draw();
      none.hidden = true;
      fill(state, userText(error.message), " ", h("button.little", { onclick: changeFilter }, "Try again"));
    });
  }

  await startSearch();
  fill(
    $("main"),
    h("div.head", h("div.title", h("h1", "Log"), count, state, h("span.gap"), pauseButton), h("div.tools", filter, kinds)),
    h("div.spaced"),
    h("div.under", pill, table.whole),
    none,
  );
  draw();
}
