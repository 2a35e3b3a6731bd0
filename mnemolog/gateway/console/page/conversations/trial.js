/* The context that a trial question would get. The question is put into no address, and the server stores nothing of it. */

import { request } from "../frame/api.js";
import { fill, h, renderSection, userText } from "../frame/dom.js";
import { onErasure } from "../frame/feed.js";
import { plural } from "../frame/format.js";
import { renderField, renderLater } from "../frame/forms.js";
import { showPane } from "../frame/frame.js";
import { SHARED } from "../memories/labels.js";
import { listWords, quotesErasedText } from "../people/search.js";
import { renderItem } from "./given.js";

const DEFAULT_BUDGET = 1000;

/** Return the button that opens the form. Without a `conversation`, the question would begin a new one. */
export const renderTrialButton = (owner, conversation) =>
  h("button.little", { onclick: () => showTrial(owner, conversation) }, "Try a question");

function showTrial(owner, conversation) {
  const question = h("textarea", { rows: 3, required: true, dir: "auto", autocomplete: "off" });
  const budget = h("input", { type: "number", min: 0, max: 1_000_000, value: DEFAULT_BUDGET, required: true });
  const result = h("div.trial");
  /** The items that the question has recalled, by id, and the user's memories before the last change. */
  const recalled = new Map();
  let memories = owner.memories;
  async function dropErasedQuestion() {
    if (!question.isConnected) return;
    const words = new Set(listWords(question.value));
    const quoted = memories.filter(({ text }) => listWords(text).some((word) => words.has(word)));
    const sources = [...recalled.values(), ...quoted];
    memories = owner.memories;
    const present = await Promise.all(sources.map((source) => isStored(owner, source)));
    if (!quotesErasedText(question.value, sources, present)) return;
    question.value = "";
    recalled.clear();
    fill(result, h("p.note.then", { role: "alert" }, "The question quoted something that has since been erased, so it was cleared."));
  }
  onErasure(dropErasedQuestion);
  function onsubmit(event) {
    event.preventDefault();
    recalled.clear();
    const body = { query: question.value, budget: budget.valueAsNumber, conversation };
    fill(
      result,
      renderLater(() => loadContext(owner, body, recalled)),
    );
  }
  const form = h(
    "form.trial",
    { onsubmit },
    h(
      "p.quiet.small",
      conversation
        ? "What a turn would recall now for the next question of this conversation, apart from its last ten messages."
        : "What a turn would recall now for the first question of a new conversation.",
      " No model is asked, and the question is not stored.",
    ),
    renderField("Question", question),
    renderField("Budget in tokens", budget),
    h("button.main", "Show the context"),
  );
  showPane([form, result], "Try a question");
  question.focus();
}

/** Return whether a memory or a message still exists. If the server does not say, it counts as existing. */
async function isStored({ memories }, { id, kind }) {
  if (memories.some((memory) => memory.id === id)) return true;
  return request(kind === "message" ? `messages/${id}` : `memories/${id}/origin`).catch(({ status }) => status !== 404);
}

async function loadContext(owner, body, recalled) {
  const { user, agent } = owner;
  const context = await request("context", { method: "POST", body: { ...body, user, agent } });
  const { text, items, tokens, missing, pinned_omitted: omitted } = context;
  for (const item of items) recalled.set(item.id, item);
  return [
    h(
      "p.note",
      { role: "status" },
      items.length ? `${plural(items.length, "item")} in ${plural(tokens, "token")}.` : "The context would be empty.",
      omitted > 0 && ` The budget has no room for ${plural(omitted, "pinned memory", "pinned memories")}.`,
      missing > 0 && ` Only the words of ${plural(missing, "text")} were compared. Try again shortly.`,
    ),
    renderSection(
      "Recalled",
      items.map((item) => renderItem(owner, { ...item, user: item.shared ? SHARED : user, agent })),
    ),
    text && h("section.technical", h("h3", "As the model would get it"), h("pre.code", userText(text))),
  ];
}
