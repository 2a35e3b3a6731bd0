/* A person's conversations and sessions, or the messages that a search finds. */

import { request } from "../frame/api.js";
import { h, renderRow, userText } from "../frame/dom.js";
import { plural, shorten } from "../frame/format.js";
import { renderLater } from "../frame/forms.js";
import { formatShownTime, hasRight, makeLink, route } from "../frame/frame.js";
import { linkToMessage, nameConversation, nameSpeaker } from "./messages.js";

const HITS = 30;
const LEAD = 60;

/** Sessions are read from the log, which only auditors may do. */
export const selectSessions = (person) =>
  hasRight("auditor") ? person.sessions.filter(({ created }) => Date.parse(created) <= (route.at ?? Infinity)) : [];

export function renderSessions(person) {
  return selectSessions(person).map(({ id, created, own, owner, name, events }) =>
    renderRow(
      created,
      name ? [userText(name), " ", h("span.chip", "session")] : ["Session of ", userText(own ? person.user : owner)],
      events === undefined ? "session" : [plural(events, "event"), route.at !== null && " now"],
      makeLink(["session", person.user, id]),
    ),
  );
}

/** Programs know a conversation by its name, so the name stands beside a first line. */
const renderNameChip = ({ title, first_line: firstLine, name }) =>
  !title && firstLine && [" ", h("span.chip", userText(name))];

export function renderConversations(owner, conversations) {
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
    .concat(renderSessions(owner.person));
  return rows.length ? h("ul.memories", rows) : h("p.empty", "No conversations.");
}

async function searchMessages({ user, agent, conversations }, query) {
  const { items, missing } = await request("messages/search", {
    method: "POST",
    body: { user, agent, query, limit: HITS, until: formatShownTime() },
  });
  const titles = new Map(conversations.map((summary) => [summary.name, nameConversation(summary)]));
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
