/* "Why did it say that?": what an answer was given according to its record, or else a guess that is labelled as one. */

import { request } from "../frame/api.js";
import { renderDiff } from "../frame/diff.js";
import { h, renderSection, userText } from "../frame/dom.js";
import { formatActor, formatMoment, shorten } from "../frame/format.js";
import { renderLater } from "../frame/forms.js";
import { hasRight, makeLink, showPane } from "../frame/frame.js";
import { linkToMemory } from "../memories/labels.js";
import { linkToMessage } from "./messages.js";

const SINCE = { retired: "Retired since.", withdrawn: "Withdrawn since." };

export function showGiven(owner, answer) {
  showPane(
    renderLater(() => loadGiven(owner, answer)),
    "Why did it say that?",
  );
}

async function loadGiven(owner, answer) {
  const { source, query, items } = await request(`messages/${answer.id}/given`);
  const rows = items.map((item) => renderItem(owner, item));
  const href = makeLink(["person", owner.user, owner.agent], { at: Date.parse(answer.created) });
  return [
    source === "recorded" ? renderRecord(rows) : renderGuess(rows, query),
    hasRight("auditor") && h("a.button", { href }, "All memories at that time"),
  ];
}

function renderRecord(rows) {
  return [
    h(
      "p.note.good",
      h("b", "Recorded. "),
      rows.length
        ? "The agent stored this list with its answer. It shows what the model was given, not what it used."
        : "The agent was given no memories or earlier messages for this answer.",
    ),
    renderSection("Given to the model", rows),
  ];
}

function renderGuess(rows, query) {
  return [
    h(
      "p.note.then",
      h("b", "Reconstructed. "),
      "The agent did not record what it was given, so this is a guess. It may have searched with other words or a filter, or not at all.",
    ),
    query
      ? h("section", h("h3", "The person’s last message"), h("p", userText(shorten(query))))
      : h("p", "The person had not said anything yet."),
    query &&
      renderSection("What a search for it would have found then", rows.length ? rows : [h("li.quiet", "No memories.")]),
    h("p.quiet.small", "To record it: ", h("code", 'talk.add("assistant", answer, given=context)')),
  ];
}

function renderItem(owner, item) {
  const { id, kind, status, text, current_text: current } = item;
  if (status === "erased") return h("li.hit.quiet", "Erased since, or not visible to you.");
  const target = { ...item, retired: status === "retired" };
  const change = owner.entries.findLast((entry) => entry.id === id && entry.fields.content);
  return h(
    "li.hit",
    h(
      "a",
      { href: kind === "memory" ? linkToMemory(target) : linkToMessage(target) },
      userText(shorten(text ?? `Unknown version ${item.version}`, 240)),
    ),
    " ",
    h("span.chip", kind),
    text &&
      current &&
      text !== current &&
      h(
        "p.note.then",
        "Changed since",
        change && ` by ${formatActor(change.actor, owner.person)}, ${formatMoment(change.at)}`,
        ":",
        h("br"),
        renderDiff(text, current),
      ),
    SINCE[status] && h("p.note.then", SINCE[status]),
  );
}
