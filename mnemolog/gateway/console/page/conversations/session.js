/* A session's events, each with the type and the body that it had at the selected time. */

import { request } from "../frame/api.js";
import { $, fill, h, keepPlace, showToast, userText } from "../frame/dom.js";
import { fetchLogCursor, isRemoval, watchErasures } from "../frame/feed.js";
import { formatTime, plural } from "../frame/format.js";
import { createMoreButton } from "../frame/forms.js";
import {
  explainAuditor,
  formatShownTime,
  hasRight,
  isAuditorOnly,
  makeLink,
  mayChange,
  replacePath,
  route,
  saveRoute,
  showPastBanner,
} from "../frame/frame.js";
import { showSlider } from "../frame/time.js";
import { eraseEvent } from "../memories/erase.js";
import { renderMessages } from "./messages.js";
import { addEarlier, addLater, findRemovals, foldEvents, listAppends, openWindow, reloadWindow } from "./window.js";

/** The window follows the selected time once fewer events than this are left on one side of it. */
const MARGIN = 10;

/** Show a session, at the event whose sequence id is in the address. The user in the address is only for people to read. */
export async function showSession(_user, id) {
  if (!hasRight("auditor")) {
    fill($("main"), h("div.empty", h("h1", "Session"), explainAuditor("Opening a session")));
    return;
  }
  if (!/^\d{1,15}$/.test(route.id)) route.id = null;
  const cursor = await fetchLogCursor();
  let shown = await openWindow(id, { event: route.id, until: formatShownTime() });
  if (!shown) {
    await showMissing(id);
    return;
  }

  const heading = h("div.title");
  const summary = h("span.sub.small.num", { role: "status" });
  const slider = h("div");
  const area = h("div.talk");
  let loading = Promise.resolve();

  /** Replace the window with what `load` makes of it. Loads take turns, so that an old answer cannot bring back erased text. */
  function change(load) {
    const loaded = loading.then(async () => {
      const changed = shown && (await load(shown));
      if (changed === shown) return;
      shown = changed;
      await (shown ? keepScroll(area, drawLoaded) : showMissing(id));
    });
    loading = loaded.catch(() => {}); // The caller reports the error.
    return loaded;
  }
  function renderMore(label, load) {
    async function loadMore() {
      await change(load);
      // The button has been drawn again, so the keyboard focus moves to its successor.
      const successor = [...area.querySelectorAll("[data-more]")].find((button) => button.textContent === label);
      (successor ?? $("main")).focus({ preventScroll: true });
    }
    return h("p.older", createMoreButton(label, loadMore));
  }
  function draw() {
    const { session, first, last } = shown;
    const events = foldEvents(shown, route.at ?? Infinity);
    const removals = findRemovals(shown);
    const renderErase = ({ number }) =>
      mayChange() &&
      !isAuditorOnly() &&
      h("button.link.small.danger.erase", { onclick: () => eraseEvent(session.user, id, number) }, "Erase…");
    fill(summary, summarize(shown, events, removals));
    fill(
      area,
      first !== null && renderMore("Show earlier events", (current) => (current.first === null ? current : addEarlier(current))),
      renderMessages(insertGaps(events.map(toMessage), removals), renderErase),
      last !== null && renderMore("Show later events", (current) => (current.last === null ? current : addLater(current))),
      !events.length && !removals.size && h("p.empty", "This session has no events."),
    );
    showPastBanner();
  }
  function drawLoaded() {
    const { user, name, description } = shown.session;
    const href = isAuditorOnly() ? makeLink(["log"], { q: user, at: null }) : makeLink(["person", user]);
    const title = h("h1", userText(name ?? (description || "Session")));
    keepPlace(heading, () => fill(heading, h("a", { href }, userText(user)), h("span.quiet", "/"), title, summary));
    showSlider(slider, listMarks(shown), moveInTime);
    keepPlace(area, draw);
  }
  function followTime(current) {
    if (!isNearEdge(current, route.at ?? Infinity)) return current;
    route.id = null;
    saveRoute();
    return openWindow(id, { until: formatShownTime() });
  }
  async function moveInTime() {
    if (shown) draw();
    await change(followTime).catch((error) => showToast(error.message));
    reveal();
  }
  /** Scroll to the chosen event, or else to the last one that had been stored at the selected time. */
  function reveal() {
    const event = area.querySelector(".chosen") ?? [...area.querySelectorAll(".turn:not(.later)")].at(-1);
    // On a small screen the slider does not stay on top, and must not be scrolled away while it is in use.
    if (!slider.contains(document.activeElement) || getComputedStyle(slider.parentNode).position === "sticky")
      event?.scrollIntoView({ block: "center" });
  }

  fill($("main"), h("div.head.ruled.stays", heading, slider), area);
  drawLoaded();
  if (route.id !== null || shown.first !== null) reveal();
  // A session also goes with its space, which is another stream.
  const concerns = (entry) => entry.stream.endsWith(id.toLowerCase()) || (isRemoval(entry) && entry.stream.includes("/space/"));
  watchErasures(cursor, () => change(reloadWindow), { query: { find: id }, isAffected: (entries) => entries.some(concerns) });
}

async function showMissing(id) {
  replacePath(["session", "-", id]); // The user may have been erased too.
  const { entries } = await request("audit/changes", { query: { stream: id, limit: 1 } });
  const reason = entries.length ? "This session has been deleted or erased." : "There is no session with this id.";
  fill($("main"), h("div.empty", { role: "status" }, h("h1", "Session"), h("p", reason)));
}

/** Call `redraw`, and keep the first visible event where it is, although events may have been added above it. */
function keepScroll(area, redraw) {
  const measure = (event) => event.getBoundingClientRect().top;
  const anchor = [...area.querySelectorAll("[data-id]")].find((event) => measure(event) >= 0);
  const top = anchor && measure(anchor);
  redraw();
  const successor = anchor && area.querySelector(`[data-id="${anchor.dataset.id}"]`);
  if (successor) $("main").scrollTop += measure(successor) - top;
}

/** Return whether the window must move to show a time. A chosen event holds it, unless the time precedes the window. */
function isNearEdge(shown, time) {
  const appends = listAppends(shown);
  const earlier = appends.filter(({ at }) => at <= time).length;
  if (shown.first !== null && earlier < MARGIN) return true;
  return shown.last !== null && appends.length - earlier < MARGIN && route.id === null;
}

/** Return the slider's entries: the changes in the window, and the two ends of the whole session. */
function listMarks(shown) {
  const { created, last_stored: lastStored } = shown.session;
  const times = [Date.parse(created), Date.parse(lastStored ?? created)];
  // A batch is stored within a millisecond, and may fill the rest of the window. A step forward then needs a stop just after it.
  if (shown.last !== null) times.push(...listAppends(shown).slice(-1).map(({ at }) => at + 1));
  const marks = shown.entries.map((entry) => ({ ...entry, erased: Boolean(entry.took) }));
  return [...marks, ...times.map((at) => ({ what: "event-appended", at }))].sort((left, right) => left.at - right.at);
}

/** Count the events at the selected time. A window that lacks some of them can only give the present totals. */
function summarize({ session, first, last }, events, removals) {
  const stored = events.filter((event) => event.stored <= (route.at ?? Infinity));
  const hasAll = first === null && (last === null || stored.length < events.length);
  const withdrawn = hasAll ? stored.filter((event) => event.withdrawn).length : session.withdrawn;
  const erased = [...removals.values()].filter(({ action }) => action === "erased").length;
  const isWhole = first === null && last === null;
  return [
    !hasAll && route.at !== null && "now ",
    plural(hasAll ? stored.length - withdrawn : session.events, "event"),
    withdrawn > 0 && `, ${withdrawn.toLocaleString("en")} withdrawn`,
    isWhole && erased > 0 && `, and ${erased.toLocaleString("en")} erased or expired`,
    !isWhole && events.length > 0 && ` · showing ${events[0].number} to ${events.at(-1).number}`,
  ];
}

/** Add a `gap` in the place of removed events. Consecutive events that one actor removed on one day share a gap. */
function insertGaps(messages, removals) {
  const gaps = [];
  const identify = ({ action, actor, time }) => `${action} ${actor} ${formatTime(time, "day")}`;
  for (const [number, removal] of [...removals].sort(([left], [right]) => left - right)) {
    const previous = gaps.at(-1)?.gap;
    if (previous?.last === number - 1 && identify(previous) === identify(removal)) Object.assign(previous, removal, { last: number });
    else gaps.push({ number, gap: { ...removal, last: number } });
  }
  return [...messages, ...gaps].sort((left, right) => left.number - right.number);
}

const toMessage = ({ emitter, type, created, ...event }) => ({
  ...event,
  id: String(event.number),
  created: created ?? event.stored,
  role: emitter.type,
  speaker: emitter.id ?? emitter.type,
  eventType: type,
});
