/* A session's events, each with the type and the body that it had at the selected time. */

import { request } from "../frame/api.js";
import { $, fill, h, userText } from "../frame/dom.js";
import { plural } from "../frame/format.js";
import { makeLink, route, showPastBanner } from "../frame/frame.js";
import { createSlider } from "../frame/time.js";
import { renderMessages } from "./messages.js";

export async function showSession(user, id) {
  const address = location.hash;
  const { entries: facts } = await request("audit/history", { query: { stream: id } });
  if (location.hash !== address) return;

  const entries = facts.filter(({ time }) => time !== null).map((entry) => ({ ...entry, at: Date.parse(entry.time) }));
  const erasedFacts = facts.filter(({ erased, subject }) => erased && subject.startsWith("event/"));
  const erasedCount = new Set(erasedFacts.map(({ subject }) => subject)).size;
  const title = h("h1");
  const summary = h("span.sub.small.num", { role: "status" });
  const area = h("div.talk");

  function draw() {
    const time = route.at ?? Infinity;
    const { session, events } = foldSession(entries, time);
    const count = events.filter(({ stored, deleted }) => stored <= time && !deleted).length;
    fill(title, userText(session.named ? session.deduplication_key : session.description || "Session"));
    fill(summary, plural(count, "event"), erasedCount > 0 && `, and ${erasedCount} erased or expired`);
    fill(area, events.length ? renderMessages(events.map(toMessage)) : h("p.empty", "This session has no events."));
    showPastBanner();
  }
  const userLink = h("a", { href: makeLink(["person", user]) }, userText(user));
  fill(
    $("main"),
    h(
      "div.head.ruled",
      h("div.title", userLink, h("span.quiet", "/"), title, summary),
      entries.length > 0 && createSlider(entries, draw),
    ),
    area,
  );
  draw();
}

/** Return a session and its events at a time. Later events are included as first written, and are shown dimmed. */
function foldSession(entries, time) {
  const session = {};
  const events = new Map();
  for (const entry of entries) {
    const { what, subject, fields, at } = entry;
    const event = events.get(subject);
    if (what === "session-created") Object.assign(session, fields);
    else if (what === "event-appended")
      events.set(subject, { ...fields, number: Number(subject.split("/").at(-1)), stored: at });
    else if (at > time) continue;
    else if (what === "session-updated") Object.assign(session, fields);
    else if (what === "event-updated" && event) Object.assign(event, fields, { updated: at });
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
