/*
 * A window on a session: a range of its events, with every change to them. The server chooses the range by events, so
 * that it does not matter how many changes the session has had since.
 *
 * A window has the server's description of the `session`, and `entries`, oldest first. `first` and `last` are sequence ids,
 * or null if the window reaches that end of the session. `end` is the sequence id from which new events are counted.
 */

import { ignoreMissing, request } from "../frame/api.js";
import { findSequenceId, isWithdrawal } from "../log/facts.js";

/** The number of events on each side of the one that a window opens at. */
const SIDE = 100;
const ENTRIES_PER_PAGE = 1000;

const fetchSession = (id, around) =>
  request(`audit/sessions/${encodeURIComponent(id)}`, { query: { ...around, limit: SIDE } }).catch(ignoreMissing);

async function loadRange(id, session, first, last) {
  const entries = [];
  for (let before; before !== null; ) {
    const page = await request("audit/changes", { query: { stream: id, first: first ?? 0, last, before, limit: ENTRIES_PER_PAGE } });
    entries.push(...page.entries);
    before = page.next;
  }
  return { id, session, first, last, entries: entries.reverse().map((entry) => ({ ...entry, at: Date.parse(entry.time) })) };
}

/** Load the window around an `event`, or else around the last event stored by `until`. Return null if the session is gone. */
export async function openWindow(id, around) {
  const session = await fetchSession(id, around);
  if (!session) return null;
  const opened = await loadRange(id, session, session.first, session.last);
  return { ...opened, end: opened.entries.reduce((end, { subject }) => Math.max(end, findSequenceId(subject) ?? 0), 0) };
}

/** Load a window again. At the end of a session it takes in new events, but only as many as one side has. */
export async function reloadWindow({ id, first, last, end }) {
  const session = await fetchSession(id, { event: end });
  return session && { ...(await loadRange(id, session, first, last ?? session.last)), end };
}

export async function addEarlier({ id, first, last, end }) {
  const session = await fetchSession(id, { event: first - 1 });
  return session && reloadWindow({ id, first: session.first, last, end });
}

export const addLater = ({ id, first, last }) => reloadWindow({ id, first, last: null, end: last });

/** Return the entries that added a window's events. */
export const listAppends = ({ entries }) => entries.filter(({ what }) => what === "event-appended");

/** Return a window's events at a time. Later events are included as first written. */
export function foldEvents({ entries }, time) {
  const events = new Map();
  for (const entry of entries) {
    const { what, subject, fields, at, actor } = entry;
    const event = events.get(subject);
    if (what === "event-appended") events.set(subject, { ...fields, number: findSequenceId(subject), stored: at, writer: actor });
    else if (at > time || !event) continue;
    else if (isWithdrawal(entry)) event.withdrawn = fields.withdrawn;
    else if (what === "event-updated") Object.assign(event, fields, { updated: at, editor: actor });
  }
  return [...events.values()];
}

/** Return the `action`, `time` and `actor` that removed each erased or deleted event in a window, by sequence id. */
export function findRemovals({ entries, first, last }) {
  const removals = new Map();
  for (const { what, subject, took, expired, time, actor } of entries) {
    if (!took && what !== "event-deleted") continue;
    for (const number of (expired ? Object.keys(expired) : [subject]).map(findSequenceId))
      if (number !== null && number >= (first ?? 0) && number <= (last ?? Infinity))
        removals.set(number, { action: took ? "erased" : "deleted", time, actor });
  }
  return removals;
}
