/* One conversation, with a way to ask what each answer was given. */

import { readPages } from "../frame/api.js";
import { $, downloadJson, fill, h, keepPlace, showToast, userText } from "../frame/dom.js";
import { fetchLogCursor } from "../frame/feed.js";
import { shorten } from "../frame/format.js";
import { hooks, makeLink, mayChange, replacePath, showPastBanner } from "../frame/frame.js";
import { showSlider } from "../frame/time.js";
import { eraseConversation, eraseMessage } from "../memories/erase.js";
import { undoConversation } from "../memories/undo.js";
import { loadHistory, loadOwner } from "../people/owner.js";
import { watchOwner } from "../people/watching.js";
import { showGiven } from "./given.js";
import { labelTechnical, nameConversation, nameSpeaker, renderMessages, RESULT } from "./messages.js";
import { renderTrialButton } from "./trial.js";
import { attachResults, findPending, findSystemMessages, splitTurns } from "./turns.js";

export async function showConversation(user, agent, name) {
  const cursor = await fetchLogCursor();
  const talk = await loadConversation(user, agent, name);
  const back = h("a", { href: makeLink(["person", user, agent, "talks"]) }, userText(user));
  /** The conversation's name may be erased text, so the user's other conversations take its place in the address. */
  function showMissing() {
    showToast("This conversation does not exist, or has been erased.");
    replacePath(["person", user, agent, "talks"].filter(Boolean));
    hooks.show();
  }
  if (!talk) {
    showMissing();
    return;
  }

  const { owner } = talk;
  const heading = h("h1", { title: name });
  const slider = h("div");
  const area = h("div.talk");
  function explain(answer) {
    for (const node of area.querySelectorAll("[data-id]")) node.classList.toggle("chosen", node.dataset.id === answer.id);
    showGiven(owner, answer, talk);
  }
  const renderWhy = (message) =>
    message.role === "assistant" &&
    !message.technical &&
    h("button.link.small", { onclick: () => explain(message) }, "Why did it say that?");
  const renderTools = (message) => [
    renderWhy(message),
    mayChange(agent) && h("button.link.small.danger.erase", { onclick: () => eraseMessage(message) }, "Erase…"),
  ];
  function draw() {
    showPastBanner();
    fill(area, renderMessages(talk.turns.flat(), renderTools));
  }
  function drawLoaded() {
    fill(heading, userText(talk.summary.title || shorten(nameConversation(talk.summary), 48)));
    showSlider(slider, owner.entries, draw);
    keepPlace(area, draw);
  }
  async function reload() {
    const current = await loadConversation(user, agent, name);
    if (!current) {
      showMissing();
      return;
    }
    Object.assign(talk, current, { owner: Object.assign(owner, current.owner) });
    drawLoaded();
  }
  /** The page may be a few seconds old, and a file would keep what has been erased meanwhile. */
  async function exportMessages() {
    const current = await loadConversation(user, agent, name);
    if (current) downloadJson("conversation.json", current.messages.map(toExported));
    else showMissing();
  }
  const title = h(
    "div.title",
    back,
    h("span.quiet", "/"),
    heading,
    watchOwner(owner, cursor, reload),
    h("span.gap"),
    h(
      "div.tools",
      renderTrialButton(owner, name),
      mayChange(agent) && h("button.little", { onclick: () => undoConversation(owner, name) }, "Undo…"),
      h("button.little", { onclick: () => exportMessages().catch((error) => showToast(error.message)) }, "Export"),
      mayChange(agent) &&
        h("button.little.danger", { onclick: () => eraseConversation(owner, talk.summary) }, "Erase conversation…"),
    ),
  );
  fill($("main"), h("div.head.ruled", title, slider), area);
  drawLoaded();
  area.querySelector(".chosen")?.scrollIntoView({ block: "center" });
}

/** Return a conversation's `owner`, `summary`, `messages` and `turns`, or null if it does not exist. */
async function loadConversation(user, agent, name) {
  const owner = await loadOwner(user, agent);
  const summary = owner?.conversations.find((one) => one.name === name);
  if (!summary) return null;
  const [transcript] = await Promise.all([
    readPages(`conversations/${encodeURIComponent(name)}/messages`, { user, agent }),
    loadHistory(owner),
  ]);

  const stored = new Map(owner.entries.filter(({ what }) => what === "message-added").map(({ id, at }) => [id, at]));
  const system = findSystemMessages(owner.entries, name);
  const pending = findPending(transcript);
  const grouped = splitTurns(
    transcript.map((message) => {
      const technical = labelTechnical(message);
      return {
        ...message,
        stored: stored.get(message.id),
        system: system.get(message.id),
        speaker: nameSpeaker(message),
        technical,
        isResult: technical === RESULT,
        isPending: pending.has(message.id),
      };
    }),
  );
  return { owner, summary, messages: grouped.flat(), turns: grouped.map(attachResults) };
}

function toExported({ created, speaker, role, text, calls, withdrawn }) {
  return { time: created, from: speaker, role, text, calls: calls.length ? calls : undefined, withdrawn: withdrawn || undefined };
}
