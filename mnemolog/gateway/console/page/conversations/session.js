/* A session's events, each with the type and the body that it had at the selected time. */

import { request } from "../frame/api.js";
import { $, fill, h, keepPlace, showToast, userText } from "../frame/dom.js";
import { fetchLogCursor, watchErasures } from "../frame/feed.js";
import { formatTime, plural } from "../frame/format.js";
import { createMoreButton } from "../frame/forms.js";
import { explainAuditor, hasRight, isAuditorOnly, makeLink, mayChange, route, showPastBanner } from "../frame/frame.js";
import { showSlider } from "../frame/time.js";
import { isWithdrawal } from "../log/facts.js";
import { eraseEvent } from "../memories/erase.js";
import { renderMessages } from "./messages.js";

const FACTS_PER_PAGE = 200;

export async function showSession(user, id) {
  if (!hasRight("auditor")) {
    fill($("main"), h("div.empty", h("h1", "Session"), explainAuditor("Opening a session")));
    return;
  }
  const cursor = await fetchLogCursor();
  let log = await loadNewest(id);
  await loadUntilShownTime(id, log);

  const userLink = h("a");
  const title = h("h1");
  const summary = h("span.sub.small.num", { role: "status" });
  const slider = h("div");
  const area = h("div.talk");
  let entries = [];

  function draw() {
    const time = route.at ?? Infinity;
    const { session, events } = foldSession([...log.first, ...entries], time);
    if (!session.participants && !events.length) {
      const reason = log.facts.length ? "This session has been deleted or erased." : "There is no session with this id.";
      fill($("main"), h("div.empty", { role: "status" }, h("h1", "Session"), h("p", reason)));
      return;
    }
    const count = plural(events.filter(({ stored, deleted, withdrawn }) => stored <= time && !deleted && !withdrawn).length, "event");
    const withdrawnCount = events.filter(({ withdrawn }) => withdrawn).length;
    const erasures = findErasures(log.facts);
    const erasedCount = erasures.size;
    const owner = user || session.participants?.[0] || "";
    userLink.href = isAuditorOnly() ? makeLink(["log"], { q: owner, at: null }) : makeLink(["person", owner]);
    fill(userLink, userText(owner));
    fill(title, userText(session.named ? session.deduplication_key : session.description || "Session"));
    fill(
      summary,
      log.next ? `the latest ${count}` : count,
      withdrawnCount > 0 && `, ${withdrawnCount} withdrawn`,
      erasedCount > 0 && `, and ${erasedCount} erased or expired`,
    );
    const participant = session.participants?.[0] ?? owner;
    const renderErase = ({ number }) =>
      mayChange() &&
      !isAuditorOnly() &&
      h("button.link.small.danger.erase", { onclick: () => eraseEvent(participant, id, number) }, "Erase…");
    fill(
      area,
      log.next && h("p.older", createMoreButton("Show earlier events", () => loadEarlier(id, log), drawLoaded)),
      renderMessages(insertGaps(events.map(toMessage), erasures), renderErase),
      !events.length && !log.next && h("p.empty", "This session has no events."),
    );
    showPastBanner();
  }
  function moveInTime() {
    draw();
    loadUntilShownTime(id, log).then((hasLoaded) => hasLoaded && drawLoaded(), (error) => showToast(error.message));
  }
  function drawLoaded() {
    entries = addTimes(log.facts);
    showSlider(slider, entries, moveInTime);
    keepPlace(area, draw);
  }
  async function reload() {
    const current = await loadNewest(id);
    while (current.next && current.facts[0]?.version > log.facts[0]?.version) await loadEarlier(id, current);
    log = current;
    drawLoaded();
  }
  fill($("main"), h("div.head.ruled", h("div.title", userLink, h("span.quiet", "/"), title, summary), slider), area);
  drawLoaded();
  const isAffected = (changes) => changes.some(({ what }) => what === "erased" || what.endsWith("-deleted"));
  if (log.facts.length) watchErasures(cursor, reload, { query: { stream: id }, isAffected });
}

const fetchChanges = (id, query) => request("audit/changes", { query: { stream: id, limit: FACTS_PER_PAGE, ...query } });

/**
 * Load a session's newest `facts`, oldest first. `next` is the cursor for earlier ones, and `first` has the session's
 * creation, for the title. Every change to an event follows its append, so each loaded event is up to date.
 */
async function loadNewest(id) {
  const { entries, next } = await fetchChanges(id);
  // The history also has soft-deleted events, but no pages.
  if (next === null) return { first: [], facts: (await request("audit/history", { query: { stream: id } })).entries };
  const oldest = await fetchChanges(id, { after: "start", limit: 1 });
  return { first: addTimes(oldest.entries), facts: entries.toReversed(), next };
}

async function loadEarlier(id, log) {
  const before = log.next;
  const { entries, next } = await fetchChanges(id, { before });
  // Another call may have loaded this page meanwhile.
  if (log.next === before) Object.assign(log, { facts: [...entries.toReversed(), ...log.facts], next });
}

/** Load earlier facts until half a page of them precedes the time that is shown. Return whether any were needed. */
async function loadUntilShownTime(id, log) {
  const countShown = () => log.facts.filter(({ time }) => Date.parse(time) <= route.at).length;
  const loaded = log.facts;
  while (route.at !== null && log.next && countShown() < FACTS_PER_PAGE / 2) await loadEarlier(id, log);
  return log.facts !== loaded;
}

const addTimes = (facts) =>
  facts.filter(({ time }) => time !== null).map((entry) => ({ ...entry, at: Date.parse(entry.time) }));

/** Return the `time` and `actor` of each erasure that these facts show, by the sequence id of the erased event. */
function findErasures(facts) {
  const erasures = new Map();
  for (const fact of facts) {
    const { erased, took, expired, subject } = fact;
    const subjects = expired ? Object.keys(expired) : erased || took ? [subject] : [];
    for (const name of subjects.filter((name) => name.startsWith("event/")))
      erasures.set(toSequenceId(name), { time: (erased ?? fact).time, actor: (erased ?? fact).actor });
  }
  return erasures;
}

/** Add a `gap` in the place of erased events. Consecutive events that one actor erased on one day share a gap. */
function insertGaps(messages, erasures) {
  const gaps = [];
  for (const [number, erasure] of [...erasures].sort(([left], [right]) => left - right)) {
    const previous = gaps.at(-1)?.gap;
    const isSameDay = previous && formatTime(previous.time, "day") === formatTime(erasure.time, "day");
    if (isSameDay && previous.last === number - 1 && previous.actor === erasure.actor)
      Object.assign(previous, erasure, { last: number });
    else gaps.push({ number, gap: { ...erasure, last: number } });
  }
  return [...messages, ...gaps].sort((left, right) => left.number - right.number);
}

const toSequenceId = (subject) => Number(subject.split("/").at(-1));

/** Return a session and its events at a time. Later events are included as first written, and are shown dimmed. */
function foldSession(entries, time) {
  const session = {};
  const events = new Map();
  for (const entry of entries) {
    const { what, subject, fields, at } = entry;
    const event = events.get(subject);
    if (what === "session-created") Object.assign(session, fields);
    else if (what === "event-appended")
      events.set(subject, { ...fields, number: toSequenceId(subject), stored: at, writer: entry.actor });
    else if (at > time) continue;
    else if (what === "session-updated") Object.assign(session, fields);
    else if (isWithdrawal(entry) && event) event.withdrawn = fields.withdrawn;
    else if (what === "event-updated" && event) Object.assign(event, fields, { updated: at, editor: entry.actor });
    else if (what === "event-deleted" && event) event.deleted = entry;
  }
  return { session, events: [...events.values()] };
}

const toMessage = ({ emitter, type, created, ...event }) => ({
  ...event,
  created: created ?? event.stored,
  role: emitter.type,
  speaker: emitter.id ?? emitter.type,
  eventType: type,
});
