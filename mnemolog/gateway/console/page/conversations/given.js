/* "Why did it say that?": what an answer was given according to its record, or else a guess that is labelled as one. */

import { request } from "../frame/api.js";
import { renderDiff } from "../frame/diff.js";
import { h, renderSection, userText } from "../frame/dom.js";
import { formatActor, formatMoment, plural, shorten } from "../frame/format.js";
import { renderLater } from "../frame/forms.js";
import { hasRight, makeLink, showPane } from "../frame/frame.js";
import { renderSharedWords } from "../memories/echoes.js";
import { linkToMemory, SHARED } from "../memories/labels.js";
import { cutExcerpt, linkToMessage, nameConversation, nameSpeaker, renderWithdrawn } from "./messages.js";

const SINCE = { retired: "Retired since.", withdrawn: "Withdrawn since." };
const LAST_MESSAGES = 10;

export function showGiven(owner, answer, talk) {
  showPane(
    renderLater(() => loadGiven(owner, answer, talk.turns)),
    "Why did it say that?",
  );
}

async function loadGiven(owner, answer, turns) {
  const path = `messages/${answer.id}`;
  const [{ source, query, items }, repeats] = await Promise.all([request(`${path}/given`), request(`${path}/repeats`)]);
  const href = makeLink(["person", owner.user, owner.agent], { at: Date.parse(answer.created) });
  return [
    source === "recorded" ? renderRecord(owner, items, repeats.items) : renderGuess(owner, items, query),
    renderChat(answer, turns),
    hasRight("auditor") && h("a.button", { href }, "All memories at that time"),
  ];
}

/** Return the tool calls before an answer, and the messages before its question. Neither is part of the record. */
function renderChat(answer, turns) {
  const isAnswer = ({ id }) => id === answer.id;
  const place = turns.findIndex((turn) => turn.some(isAnswer));
  const turn = turns[place].slice(0, turns[place].findIndex(isAnswer));
  const isSpoken = ({ text, technical, isPending }) => text && !technical && !isPending;
  const before = turns.slice(0, place).flat();
  // The answer to an earlier question may have been regenerated since.
  const earlier = before.filter((message) => isSpoken(message) && message.number < answer.number);
  const older = earlier.slice(0, -LAST_MESSAGES);
  const opening = older.filter((message) => turns[0].includes(message)).slice(0, LAST_MESSAGES);
  const skipped = older.length - opening.length;
  return [
    renderSection(
      "Tool calls in this turn",
      turn.flatMap((step) => step.calls.map((call) => renderToolCall(step, call))),
    ),
    earlier.length > 0 &&
      h(
        "section.earlier",
        h("h3", "Earlier in this chat"),
        h("p.quiet.small", "A turn’s prompt has as many of these as fit. Which ones did is not recorded."),
        h(
          "ul",
          opening.map(renderEarlier),
          skipped > 0 && h("li.hit.quiet.small", plural(skipped, "more message")),
          earlier.slice(-LAST_MESSAGES).map(renderEarlier),
        ),
      ),
  ];
}

const renderToolCall = (step, { name, arguments: args, result }) =>
  h(
    "li.hit",
    h("p.origin.quiet.small", h("b", userText(name)), " ", userText(shorten(args, 120))),
    h("a", { href: linkToMessage(result ?? step) }, result ? userText(shorten(result.text, 240)) : "No result is stored."),
  );

const renderEarlier = (message) =>
  h(
    "li.hit",
    h("p.quiet.small", h("b", userText(message.speaker)), ` · ${formatMoment(message.created)} `, renderWithdrawn(message)),
    h("a", { href: linkToMessage(message) }, userText(cutExcerpt(message.text))),
  );

const hasChanged = ({ status, text, current_text: current }) =>
  status !== "unchanged" && (status !== "changed" || text !== current);

const putChangedFirst = (items) => [...items.filter(hasChanged), ...items.filter((item) => !hasChanged(item))];

/** What explains an answer comes first: the items that it repeats, then those that have changed since. */
function renderRecord(owner, items, repeats) {
  const byId = new Map(items.map((item) => [item.id, item]));
  const repeated = repeats.filter(({ id }) => byId.has(id)).map(({ id, words }) => ({ ...byId.get(id), words }));
  const others = items.filter((item) => !repeated.some(({ id }) => id === item.id));
  const unchanged = others.filter((item) => !hasChanged(item));
  const render = (group) => group.map((item) => renderItem(owner, item));
  return [
    h(
      "p.note.good",
      h("b", "Recorded. "),
      items.length
        ? "The agent stored this list with its answer. It shows what the model was given, not what it used."
        : "Nothing was recalled for this answer.",
    ),
    renderSection("The answer seems to repeat", render(putChangedFirst(repeated))),
    renderSection("Changed since the answer", render(others.filter(hasChanged))),
    renderSection(unchanged.length < items.length ? "Also given to the model" : "Given to the model", render(unchanged)),
  ];
}

function renderGuess(owner, items, query) {
  const rows = putChangedFirst(items).map((item) => renderItem(owner, item));
  return [
    h(
      "p.note.then",
      h("b", "Reconstructed. "),
      "The agent did not record what it was given, so this is a guess. It may have searched with other words or a filter, or not at all.",
    ),
    query
      ? h("section", h("h3", "The user’s last message"), h("p", userText(shorten(query))))
      : h("p", "The user had not said anything yet."),
    query &&
      renderSection("What a search for it would have found then", rows.length ? rows : [h("li.quiet", "No memories.")]),
    h("p.quiet.small", "To record it: ", h("code", 'talk.add("assistant", answer, given=context)')),
  ];
}

/** Return who said a message, when, and in which conversation. */
function renderOrigin(owner, message) {
  const { user, agent, conversation, created } = message;
  const isOwn = user === owner.user && agent === owner.agent;
  const summary = isOwn && owner.conversations.find(({ name }) => name === conversation);
  return [
    h("b", userText(nameSpeaker(message))),
    ` · ${formatMoment(created)} · in “`,
    h("span", { title: conversation }, userText(summary ? shorten(nameConversation(summary), 48) : conversation)),
    "”",
    !isOwn && [" of ", userText(user), " with ", userText(agent)],
  ];
}

/** Return the text of a memory as a link. Only a program can open the page of the shared ones. */
function renderMemory(item) {
  const text = userText(shorten(item.text ?? `Unknown version ${item.version}`, 240));
  if (item.user === SHARED && !hasRight("program")) return text;
  return h("a", { href: linkToMemory({ ...item, retired: item.status === "retired" }) }, text);
}

/** Return a memory or a message that a model was given, or would be given. */
export function renderItem(owner, item) {
  const { id, kind, status, text, current_text: current } = item;
  if (status === "erased") return h("li.hit.quiet", "Erased since, or not visible to you.");
  const memoryLabel = item.user === SHARED ? "Shared memory" : "Memory";
  const change = owner.entries.findLast((entry) => entry.id === id && entry.fields.content);
  return h(
    "li.hit",
    h("p.origin.quiet.small", kind === "memory" ? h("b", memoryLabel) : renderOrigin(owner, item)),
    kind === "memory" ? renderMemory(item) : h("a", { href: linkToMessage(item) }, userText(cutExcerpt(text))),
    renderSharedWords(item.words ?? []),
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
