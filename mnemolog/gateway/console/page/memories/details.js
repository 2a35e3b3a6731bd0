/* One memory: where it came from, what it replaced, its versions, and which answers were given it. */

import { linkToMessage, renderQuote } from "../conversations/messages.js";
import { ignoreMissing, request } from "../frame/api.js";
import { renderDiff } from "../frame/diff.js";
import { $, copyText, h, renderProperties, renderSection, userText } from "../frame/dom.js";
import { formatActor, formatMoment, formatTime, plural, shorten } from "../frame/format.js";
import { createMoreButton, renderLater } from "../frame/forms.js";
import { hasRight, hooks, mayChange, route, saveRoute, showPane } from "../frame/frame.js";
import { renderUser } from "./echoes.js";
import { correctMemory, togglePinned, toggleRetired } from "./edit.js";
import { eraseMemory } from "./erase.js";
import { linkToMemory, RETIRED } from "./labels.js";
import { renderUndoVersion, undoWriter } from "./undo.js";

const ANSWERS = 10;

export function showMemory(owner, id) {
  route.id = id;
  saveRoute();
  for (const row of $("main").querySelectorAll("[role=option]"))
    row.setAttribute("aria-selected", row.dataset.id === id);
  showPane(
    renderLater(() => loadDetails(owner, id).catch(explainMissing)),
    route.at === null ? "Memory" : "Memory, as it is now",
  );
}

const explainMissing = (error) =>
  ignoreMissing(error) ?? h("p.note", { role: "status" }, "This memory does not exist, or has been erased.");

async function loadDetails(owner, id) {
  const path = `memories/${encodeURIComponent(id)}`;
  const [origin, history, answers] = await Promise.all([
    request(`${path}/origin`),
    request(`${path}/history`),
    loadAnswers(owner, id),
  ]);
  const { memory, model, sources, replaced, successor } = origin;
  const { user, agent } = memory;
  // Anybody can edit an address, and the memory must not appear under another user's or agent's name.
  if (user !== owner.user || agent !== owner.agent) {
    location.replace(linkToMemory(memory));
    return null;
  }
  const renderOther = (other) => h("li.hit", h("a", { href: linkToMemory(other) }, userText(shorten(other.text))));
  const erased = memory.sources.length - sources.length;
  return [
    memory.retired && h("p.note.then", `Agents no longer get this memory: it is ${RETIRED[memory.retired]}.`),
    h("p.full", userText(memory.text)),
    mayChange(agent) && renderTools(origin),
    renderSection("Learned from", [
      ...sources.map((source) => renderQuote(source)),
      erased > 0 && h("li.hit.quiet", `${plural(erased, "message")}, erased since`),
    ]),
    renderSection("Replaces", replaced.map(renderOther)),
    renderSection("Replaced by", [successor && renderOther(successor)]),
    h("h3", "History"),
    h(
      "ol.story",
      history.items
        .map((version, n) => renderVersion(owner, memory.id, version, history.items[n - 1]))
        .reverse(),
    ),
    renderSection("Answers that were given it", answers.length ? answers : [h("li.quiet.small", "None recorded.")]),
    renderProperties([
      ["Created", formatTime(memory.created, "full")],
      ["Expires", memory.expires && formatTime(memory.expires, "full")],
      [
        "Written in",
        memory.conversation && h("a", { href: linkToMessage({ ...memory, id: null }) }, userText(memory.conversation)),
      ],
      ["Model", model],
      ["Key", memory.key && userText(memory.key)],
      ...Object.entries(memory.metadata).map(([name, value]) => [
        userText(name),
        userText(typeof value === "string" ? value : JSON.stringify(value)),
      ]),
      ["Id", h("button.link.mono", { onclick: () => copyText(id, "Id") }, id)],
    ]),
    h(
      "div.tools",
      h("button.little", { onclick: () => copyText(location.href, "Link") }, "Copy link"),
      h("button.little", { onclick: () => copyText(`mnemolog audit show ${memory.id}`, "Command") }, "Copy command"),
    ),
  ];
}

function renderTools(origin) {
  const { memory } = origin;
  return h(
    "div.tools",
    !memory.retired && h("button.little", { onclick: () => correctMemory(memory) }, "Correct…"),
    !memory.retired && h("button.little", { onclick: () => togglePinned(memory) }, memory.pinned ? "Unpin" : "Pin"),
    h("button.little", { onclick: () => toggleRetired(memory) }, memory.retired ? "Restore" : "Retire"),
    h("button.little.danger", { onclick: () => eraseMemory(origin) }, "Erase…"),
  );
}

async function loadAnswers(owner, id, after = null) {
  const path = `memories/${encodeURIComponent(id)}/answers`;
  const { items, next } = await request(path, { query: { limit: ANSWERS, after } });
  const findVersion = ({ given }) => given.find((source) => source.id === id.toLowerCase()).version;
  const rows = items.map((answer) =>
    renderQuote(answer, [`given version ${findVersion(answer)}`, answer.user !== owner.user && [" · to ", renderUser(answer.user)]]),
  );
  const showMore = async () => more.replaceWith(...(await loadAnswers(owner, id, next)));
  const more = h("li", createMoreButton("Show more", showMore));
  return next ? [...rows, more] : rows;
}

function renderVersion(owner, id, version, previous) {
  const { actor, time } = version;
  const travel = () => {
    route.at = Date.parse(time);
    saveRoute();
    hooks.show();
  };
  const header =
    time &&
    h(
      "div.who",
      h("span.quiet", `Version ${version.version}`),
      h("b", { title: actor }, userText(formatActor(actor, owner.person))),
      hasRight("auditor")
        ? h("button.link", { onclick: travel, title: "Show the memories at this time" }, formatMoment(time))
        : formatMoment(time),
    );
  const actions =
    actor &&
    mayChange(owner.agent) &&
    h(
      "div.who",
      renderUndoVersion(owner, id, version),
      h("button.link", { onclick: () => undoWriter(owner, actor, time) }, "Undo this author…"),
    );
  return h(previous ? "li.changed" : "li", header, describeVersion(version, previous), actions);
}

function describeVersion({ text, retired, changes }, previous) {
  if (!previous) return userText(shorten(text));
  if (text !== previous.text) return renderDiff(previous.text, text);
  const pin = changes.find(({ field }) => field === "pinned");
  if (pin) return h("span.chip", pin.after ? "pinned" : "unpinned");
  return h("span.chip", RETIRED[retired] ?? (previous.retired ? "restored" : "same text"));
}
