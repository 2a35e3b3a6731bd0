/* One conversation, with a way to ask what each answer was given. */

import { readPages } from "../frame/api.js";
import { $, downloadJson, fill, h, userText } from "../frame/dom.js";
import { shorten } from "../frame/format.js";
import { makeLink, mayChange, showPastBanner, trackScreen } from "../frame/frame.js";
import { createSlider } from "../frame/time.js";
import { eraseConversation, eraseMessage } from "../memories/erase.js";
import { undoConversation } from "../memories/undo.js";
import { loadHistory, loadOwner } from "../people/owner.js";
import { fetchLogCursor, watchOwner } from "../people/watching.js";
import { showGiven } from "./given.js";
import { labelTechnical, nameConversation, nameSpeaker, renderMessages, RESULT } from "./messages.js";
import { renderTrialButton } from "./trial.js";
import { attachResults, findPending, splitTurns } from "./turns.js";

export async function showConversation(user, agent, name) {
  const isCurrent = trackScreen();
  const cursor = await fetchLogCursor();
  const owner = await loadOwner(user, agent);
  const summary = owner?.conversations.find((one) => one.name === name);
  const [transcript] = summary
    ? await Promise.all([
        readPages(`conversations/${encodeURIComponent(name)}/messages`, { user, agent }),
        loadHistory(owner),
      ])
    : [];
  if (!isCurrent()) return;
  const back = h("a", { href: makeLink(["person", user, agent, "talks"]) }, userText(user));
  if (!summary) {
    fill($("main"), h("div.empty", h("p", "This conversation does not exist, or has been erased."), back));
    return;
  }

  const stored = new Map(owner.entries.filter(({ what }) => what === "message-added").map(({ id, at }) => [id, at]));
  const pending = findPending(transcript);
  const grouped = splitTurns(
    transcript.map((message) => {
      const technical = labelTechnical(message);
      return {
        ...message,
        stored: stored.get(message.id),
        speaker: nameSpeaker(message),
        technical,
        isResult: technical === RESULT,
        isPending: pending.has(message.id),
      };
    }),
  );
  const turns = grouped.map(attachResults);
  const area = h("div.talk");
  function explain(answer) {
    for (const node of area.querySelectorAll("[data-id]")) node.classList.toggle("chosen", node.dataset.id === answer.id);
    showGiven(owner, answer, turns);
  }
  const renderWhy = (message) =>
    message.role === "assistant" &&
    !message.technical &&
    h("button.link.small", { onclick: () => explain(message) }, "Why did it say that?");
  const renderTools = (message) => [
    renderWhy(message),
    mayChange() && h("button.link.small.danger.erase", { onclick: () => eraseMessage(message) }, "Erase…"),
  ];
  function draw() {
    showPastBanner();
    fill(area, renderMessages(turns.flat(), renderTools));
  }
  const title = h(
    "div.title",
    back,
    h("span.quiet", "/"),
    h("h1", { title: name }, userText(summary.title || shorten(nameConversation(summary), 48))),
    watchOwner(owner, cursor),
    h("span.gap"),
    h(
      "div.tools",
      renderTrialButton(owner, name),
      mayChange() && h("button.little", { onclick: () => undoConversation(owner, name) }, "Undo…"),
      h("button.little", { onclick: () => downloadJson("conversation.json", grouped.flat().map(toExported)) }, "Export"),
      mayChange() &&
        h("button.little.danger", { onclick: () => eraseConversation(owner, summary) }, "Erase conversation…"),
    ),
  );
  fill($("main"), h("div.head.ruled", title, owner.entries.length > 0 && createSlider(owner.entries, draw)), area);
  draw();
  area.querySelector(".chosen")?.scrollIntoView({ block: "center" });
}

function toExported({ created, speaker, role, text, calls }) {
  return { time: created, from: speaker, role, text, calls: calls.length ? calls : undefined };
}
