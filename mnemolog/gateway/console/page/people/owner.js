/* An owner is a person as one agent knows them. The present comes from the views, earlier states from the log. */

import { ignoreMissing, readPages, request } from "../frame/api.js";
import { fetchVersion } from "../frame/feed.js";
import { hasRight, route } from "../frame/frame.js";

export const personPath = (user) => `people/${encodeURIComponent(user)}`;
const SESSIONS_PER_PAGE = 100;

/** Return a person's overview with one page of sessions, newest first. `next` is the cursor for older ones. */
export const fetchPerson = (user, after = null) =>
  request(personPath(user), { query: { limit: SESSIONS_PER_PAGE, after } });

/** Load an owner's present state; null if the person is unknown. The default agent is the one with the most data. */
export async function loadOwner(user, agent) {
  const version = hasRight("auditor") ? null : await fetchVersion(user).catch(ignoreMissing); // Auditors have a feed.
  const person = await fetchPerson(user).catch(ignoreMissing);
  if (!person) return null;
  agent ||= person.agents.toSorted((a, b) => b.memories + b.messages - a.memories - a.messages)[0]?.agent;
  const read = (path, more) => (agent ? readPages(path, { user, agent, ...more }) : []);
  const [memories, retired, conversations] = await Promise.all([
    read("memories"),
    read("memories", { retired: true }),
    read("conversations"),
  ]);
  return { user, agent, version, person, memories, retired, conversations, entries: [], hasHistory: false, erasedNearby: 0 };
}

/** Add an owner's entries of the log, which only auditors may read. */
export async function loadHistory(owner) {
  if (!hasRight("auditor") || !owner.agent) return;
  const history = await request("audit/history", { query: { agent: owner.agent, user: owner.user } });
  owner.hasHistory = true;
  owner.erasedNearby = history.unknownStreams;
  owner.entries = history.entries
    .filter((entry) => entry.time !== null)
    .map((entry) => ({
      ...entry,
      at: Date.parse(entry.time),
      id: entry.subject.split("/").at(-1),
      fields: Object.fromEntries(entry.changes.map(({ field, after }) => [field, after])),
    }))
    .sort((a, b) => a.at - b.at);
}

/** Return the entries of the log up to the time that is shown. */
export const selectEntries = (owner) => owner.entries.filter((entry) => entry.at <= (route.at ?? Infinity));

/** Return an owner's memories and conversations at the time that is shown. */
export function selectState(owner) {
  if (route.at === null) return owner;
  const memories = new Map();
  const conversations = new Map();
  const firstLines = new Map(owner.conversations.map((summary) => [summary.name, summary.first_line]));
  for (const { id, what, time, fields } of selectEntries(owner)) {
    if (what === "message-added") {
      const { title, messages = 0 } = conversations.get(fields.group) ?? {};
      conversations.set(fields.group, {
        name: fields.group,
        title: fields.title ?? title,
        first_line: firstLines.get(fields.group),
        messages: messages + 1,
        updated: fields.created ?? time,
      });
    }
    if (what === "memory-added") memories.set(id, { id, created: fields.created ?? time, version: 0 });
    if (what === "memory-deleted") memories.delete(id);
    const memory = memories.get(id);
    if (!memory) continue;
    if (what === "memory-restored" && Date.parse(memory.expires) <= Date.parse(time)) memory.expires = null;
    const skipped = fields.base ? fields.base - (memory.base ?? 0) : 0; // the versions of other memories with this key
    Object.assign(memory, fields, {
      updated: time,
      version: memory.version + skipped + 1,
      text: fields.content ?? memory.text,
    });
    if (what === "memory-retired") memory.retired = memory.why;
    if (what === "memory-restored") memory.retired = null;
  }
  const all = [...memories.values()];
  for (const memory of all) if (Date.parse(memory.expires) <= route.at) memory.retired ??= "expired";
  return {
    memories: all.filter((memory) => !memory.retired),
    retired: all.filter((memory) => memory.retired),
    conversations: [...conversations.values()],
  };
}

/** Return the reads of this owner's data, or of all of the person's; none without a usage log. */
export async function loadReads(owner) {
  try {
    const { records } = await request("audit/usage", { query: { user: owner.user } });
    return records.filter(({ scope }) => [undefined, owner.agent].includes(scope.agent));
  } catch {
    return [];
  }
}
