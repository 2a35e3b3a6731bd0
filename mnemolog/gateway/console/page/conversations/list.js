/* A person's conversations and sessions, or the messages that a search finds. */

import { h, renderRow, userText } from "../frame/dom.js";
import { plural, shorten } from "../frame/format.js";
import { createMoreButton, renderLater } from "../frame/forms.js";
import { explainAuditor, formatShownTime, hasRight, makeLink, route } from "../frame/frame.js";
import { fetchPerson } from "../people/owner.js";
import { searchOwner } from "../people/search.js";
import { linkToMessage, nameConversation, nameSpeaker } from "./messages.js";

const HITS = 30;
const LEAD = 60;

/** Sessions are read from the log, which only auditors may do. */
export const selectSessions = (person) =>
  hasRight("auditor") ? person.sessions.filter(({ created }) => Date.parse(created) <= (route.at ?? Infinity)) : [];

/** Return a count that includes the loaded sessions, with a plus sign if there are older ones. */
export const formatLoadedCount = (count, person) => `${count.toLocaleString("en")}${person.next ? "+" : ""}`;

const formatEventCounts = (present, withdrawn) =>
  plural(present, "event") + (withdrawn ? `, ${withdrawn.toLocaleString("en")} withdrawn` : "");

/** Return the rows of the loaded sessions, and a button that loads older ones and then calls `redraw`. */
export function renderSessions(person, redraw) {
  if (!hasRight("auditor")) return person.sessions.length ? [h("li.older", explainAuditor("Opening a session"))] : [];
  const rows = selectSessions(person).map(({ id, created, own, owner, name, events, withdrawn = 0 }) =>
    renderRow(
      created,
      name ? [userText(name), " ", h("span.chip", "session")] : ["Session of ", userText(own ? person.user : owner)],
      events === undefined ? "session" : [formatEventCounts(events - withdrawn, withdrawn), route.at !== null && " now"],
      makeLink(["session", person.user, id]),
    ),
  );
  async function loadOlder() {
    const { sessions, next } = await fetchPerson(person.user, person.next);
    Object.assign(person, { sessions: [...person.sessions, ...sessions], next });
  }
  return person.next ? [...rows, h("li.older", createMoreButton("Show older sessions", loadOlder, redraw))] : rows;
}

/** Programs know a conversation by its name, so the name stands beside a first line. */
const renderNameChip = ({ title, first_line: firstLine, name }) =>
  !title && firstLine && [" ", h("span.chip", userText(name))];

export function renderConversations(owner, conversations, redraw) {
  if (route.q) return renderLater(() => searchMessages(owner, route.q));
  const rows = conversations
    .toSorted((a, b) => Date.parse(b.updated) - Date.parse(a.updated))
    .map((summary) =>
      renderRow(
        summary.updated,
        [userText(nameConversation(summary)), renderNameChip(summary)],
        plural(summary.messages, "message"),
        makeLink(["talk", owner.user, owner.agent, summary.name]),
      ),
    )
    .concat(renderSessions(owner.person, redraw));
  return rows.length ? h("ul.memories", rows) : h("p.empty", "No conversations.");
}

async function searchMessages(owner, query) {
  const { items, missing } = await searchOwner(owner, "messages", { limit: HITS, until: formatShownTime() });
  const titles = new Map(owner.conversations.map((summary) => [summary.name, nameConversation(summary)]));
  const rows = items.map((hit) =>
    renderRow(
      hit.created,
      [h("b", userText(nameSpeaker(hit))), " ", userText(cutPassage(hit.text, query))],
      userText(titles.get(hit.conversation) || hit.conversation),
      linkToMessage(hit),
    ),
  );
  return [
    h(
      "p.summary",
      { role: "status" },
      rows.length ? "Best matches first." : "No messages found.",
      missing > 0 &&
        ` Only the words of ${plural(missing, "message")} were compared. Search again shortly to compare their meaning, too.`,
    ),
    h("ul.memories", rows),
  ];
}

/** Return the part of a long text around the longest word of the query that it contains. */
function cutPassage(text, query) {
  const lower = text.toLowerCase();
  const words = (query.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? []).sort((a, b) => b.length - a.length);
  const index = words.map((word) => lower.indexOf(word)).find((found) => found >= 0);
  return shorten(index > 2 * LEAD ? `…${text.slice(index - LEAD).replace(/^\S{0,20}\s/, "")}` : text).replace(
    /\s+/g,
    " ",
  );
}
