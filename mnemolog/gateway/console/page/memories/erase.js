/* Erase a memory, a message, an event, a conversation, or all that contains a text. Each shows first what goes. */

import { ignoreMissing, parseJson, request } from "../frame/api.js";
import { confirmPlan, renderWarnings } from "../frame/confirm.js";
import { openDialog, showResult } from "../frame/dialog.js";
import { h, renderSection, userText } from "../frame/dom.js";
import { describeCounts, shorten } from "../frame/format.js";
import { createForm, renderField } from "../frame/forms.js";
import { closePane, hasRight } from "../frame/frame.js";
import { offerReceipt } from "../log/erasures.js";
import { renderChoice } from "./echoes.js";

const KINDS = { memory: "Memories", message: "Messages", event: "Events" };
const REASONS = {
  source: "its source",
  learned: "learned beside a message that goes",
  replaced: "an earlier statement",
  title: "in the title",
  name: "in a name or key",
  metadata: "in the metadata",
  related: "may say the same",
  "earlier-version": "in an earlier version",
};
const SHOWN_ITEMS = 200;
const SHOWN_CHARACTERS = 240;
const LEAD = 80;

const requestPlan = (body, signal) => request("forget/preview", { method: "POST", body, signal });
const renderHold = (held) => held && h("p.note.then", "A legal hold keeps this data, so it cannot be erased.");
const listAll = ({ items, possible }) => [...items, ...possible];

function countItems(items) {
  const count = (kind) => items.filter((item) => item.kind === kind).length;
  return { memories: count("memory"), messages: count("message"), events: count("event") };
}

/** Return the beginning of a text, or the passage around the first `match`, which is marked. */
function renderPassage(text, match) {
  const found = match && new RegExp(match.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&"), "iu").exec(text);
  if (!found) return userText(shorten(text, match ? Infinity : SHOWN_CHARACTERS));
  const before = [...text.slice(0, found.index)];
  const lead = before.length > LEAD ? `…${before.slice(-LEAD).join("")}` : before.join("");
  const rest = shorten(text.slice(found.index + found[0].length), SHOWN_CHARACTERS - LEAD);
  return h("bdi", { dir: "auto" }, lead, h("mark", found[0]), rest);
}

const describeItem = ({ text, reason, conversation, kind }, match = null) => [
  renderPassage(text, match),
  " ",
  kind !== "memory" && conversation && h("span.chip", userText(conversation)),
  " ",
  REASONS[reason] && h("span.chip.then", REASONS[reason]),
];

function renderItems(items) {
  const renderItem = (item) => h("li.hit", describeItem(item));
  return Object.entries(KINDS).map(([kind, title]) => {
    const group = items.filter((item) => item.kind === kind);
    const more = group.length - SHOWN_ITEMS;
    return renderSection(`${title}: ${group.length}`, [
      ...group.slice(0, SHOWN_ITEMS).map(renderItem),
      more > 0 && h("li.hit.quiet", `and ${more.toLocaleString("en")} more`),
    ]);
  });
}

function showErased(dialog, counts, ...more) {
  if (dialog.open) closePane();
  const erased = describeCounts(counts);
  const summary = erased ? `${erased} can no longer be read or found.` : "All of it had already been erased.";
  showResult(dialog, "Erased", summary, more);
}

/** The user's choices among a plan's items. They outlast a new plan. `isDefault` says which items start ticked. */
class Choices {
  #ticks = new Map();
  #boxes = new Map();

  constructor(isDefault, match = null) {
    this.isDefault = isDefault;
    this.match = match;
  }

  /** Return the items that go. An item that only goes with others follows them, and is no choice. */
  list(plan) {
    const all = listAll(plan);
    const certain = new Set(plan.items);
    const isTicked = (item) => this.#ticks.get(item.id) ?? this.isDefault(item, certain.has(item));
    const ids = new Set(all.filter((item) => item.isSubject || (!item.goes_with.length && isTicked(item))).map(({ id }) => id));
    for (let size = -1; size < ids.size; ) {
      size = ids.size;
      for (const { id, goes_with } of all) if (goes_with.some((other) => ids.has(other))) ids.add(id);
    }
    return all.filter(({ id }) => ids.has(id));
  }

  /** Return the functions that render and set a plan's boxes. `update` is called after each choice. */
  bind(plan, update) {
    let chosen = new Set(this.list(plan));
    const tick = (items, isTicked) => {
      for (const { id } of items) this.#ticks.set(id, isTicked);
      chosen = new Set(this.list(plan));
      for (const [item, box] of this.#boxes) box.checked = chosen.has(item);
      update();
    };
    const renderBox = (item) => {
      const line = renderChoice(item, describeItem(item, this.match), chosen.has(item), (isTicked) => tick([item], isTicked));
      this.#boxes.set(item, Object.assign(line.querySelector("input"), { disabled: item.goes_with.length > 0 }));
      return line;
    };
    const renderBoxes = (title, group) => renderSection(`${title}: ${group.length}`, group.map(renderBox));
    const renderByKind = (group, titles = KINDS) =>
      Object.entries(titles).map(([kind, title]) => renderBoxes(title, group.filter((item) => item.kind === kind)));
    this.#boxes.clear();
    return { renderBoxes, renderByKind, tick };
  }
}

/** Return the parts of an action that erases the chosen items. The server refuses if anything else would go with them. */
function eraseChosen(dialog, choices, renderMore = () => null) {
  function report(plan, counts) {
    if (!choices.list(plan).length) {
      showResult(dialog, "Erased", "This user’s recorded searches have been erased.");
      return;
    }
    const chosen = new Set(choices.list(plan));
    const kept = describeCounts(countItems(plan.items.filter((item) => !chosen.has(item))));
    showErased(dialog, counts, kept && h("p.quiet", `You have kept ${kept}.`), renderWarnings(plan.warnings), renderMore());
  }
  return {
    isFinal: true,
    isReady: (plan) => !plan.held && (choices.list(plan).length > 0 || Boolean(plan.searches)),
    async apply(plan) {
      const ids = new Set(choices.list(plan).map(({ id }) => id));
      const keep = plan.items.map(({ id }) => id).filter((id) => !ids.has(id));
      const body = { user: plan.user, ids: [...ids], keep, exact: true, containing: choices.match || undefined };
      report(plan, await request("forget", { method: "POST", body, signal: null }));
    },
    recover(plan, current) {
      const left = new Set(current ? listAll(current).map(({ id }) => id) : []);
      const isDone = !current?.searches && !choices.list(plan).some(({ id }) => left.has(id));
      if (isDone) report(plan, countItems(choices.list(plan)));
      return isDone;
    },
  };
}

/** Ask about one memory, message or event. It takes along what goes with it; the rest of its plan is a choice. */
function eraseOne({ id, user }, noun, choice, receipt = { id }) {
  const dialog = openDialog(`Erase this ${noun}`);
  const choices = new Choices(() => false);
  const withCopies = h("input", { type: "checkbox" });
  const goesAnyway = (item) => item.goes_with.includes(id);

  async function load(signal) {
    const plan = await requestPlan({ user, about: id }, signal);
    return { ...plan, items: plan.items.map((item) => (item.id === id ? { ...item, isSubject: true } : item)) };
  }
  function render(plan, { update }) {
    const { renderBoxes, renderByKind, tick } = choices.bind(plan, update);
    const others = plan.items.filter((item) => !item.isSubject);
    const optional = others.filter((item) => !goesAnyway(item));
    // The boxes show what goes, so the one for all copies ticks the others, or clears them.
    withCopies.onchange = () => tick(optional, withCopies.checked);
    return [
      h("p.full", userText(shorten(plan.items.find((item) => item.isSubject).text))),
      others.length > optional.length && [h("p", "Erased with it:"), renderItems(others.filter(goesAnyway))],
      optional.length > 0 &&
        h(
          "div.note",
          h("label", withCopies, " ", choice),
          renderByKind(optional.filter(({ reason }) => reason !== "echo")),
          renderBoxes("Answers that repeat it", optional.filter(({ reason }) => reason === "echo")),
          h("p.quiet.small", "Otherwise agents can still find what was said."),
        ),
      renderByKind(plan.possible, {
        message: "Answers that may repeat it, and stay unless ticked",
        memory: "Memories that go with such an answer",
        event: "Events that may quote it, and stay unless ticked",
      }),
      renderHold(plan.held),
    ];
  }
  const erasure = eraseChosen(dialog, choices, () => hasRight("auditor") && offerReceipt(receipt));
  confirmPlan(dialog, { ...erasure, title: `Erase this ${noun}?`, load, render, label: () => "Erase it" });
}

export function eraseMemory({ memory }) {
  eraseOne(memory, "memory", "Also erase the messages that said it or repeat it");
}

export function eraseMessage(message) {
  eraseOne(message, "message", "Also erase the answers that repeat it");
}

export function eraseEvent(user, session, event) {
  eraseOne({ id: `${session}/${event}`, user }, "event", null, { id: session, event });
}

export function eraseConversation({ user, agent }, { name, title }) {
  const dialog = openDialog("Erase a conversation");
  confirmPlan(dialog, {
    title: "Erase this conversation?",
    isFinal: true,
    load: (signal) => requestPlan({ user, agent, conversation: name }, signal),
    render: ({ items, held }) => [
      h(
        "p",
        userText(title || name),
        ` has ${describeCounts({ messages: countItems(items).messages })}. `,
        countItems(items).memories ? "What was learned from them goes, too." : "No memory goes with them.",
      ),
      renderItems(items.filter(({ kind }) => kind === "memory")),
      renderHold(held),
    ],
    label: () => "Erase it",
    isReady: ({ held }) => !held,
    async apply(plan) {
      const path = `conversations/${encodeURIComponent(name)}`;
      await request(path, { method: "DELETE", query: { user, agent }, signal: null }).catch(ignoreMissing);
      showErased(dialog, countItems(plan.items));
    },
    recover(plan, current) {
      if (!current) showErased(dialog, countItems(plan.items));
      return !current;
    },
  });
}

/** Ask for a text or a condition. The text stays out of the address, and out of what the browser suggests later. */
export function forgetMatches({ user, agent }) {
  const text = h("input", { type: "text", dir: "auto", autocomplete: "off", spellcheck: "false" });
  const where = h("input", { type: "text", autocomplete: "off", spellcheck: "false", placeholder: '{"topic": "billing"}' });
  const scope = h("select", h("option", "All agents"), h("option", agent));
  const content = [
    h("h2", "Forget one thing about ", userText(user)),
    renderField("Memories, messages and events that contain this text", text),
    renderField("Whose metadata, or whose event body, meets this condition (optional)", where),
    agent && renderField("Kept by", scope),
  ];
  const dialog = openDialog(
    "Forget one thing",
    createForm(content, h("button.main", "Preview"), async () => {
      const condition = where.value.trim() ? parseJson(where.value) : undefined;
      if (condition === null) throw new Error(`The condition must be JSON, such as ${where.placeholder}.`);
      if (!text.value && !condition) throw new Error("Give a text, a condition or both.");
      const among = { user, agent: scope.selectedIndex ? agent : undefined };
      const selection = { ...among, containing: text.value || undefined, where: condition };
      confirmMatches(dialog, selection, await requestPlan(selection, dialog.signal));
    }),
  );
}

function confirmMatches(dialog, selection, firstPlan) {
  const choices = new Choices((_, isCertain) => isCertain, selection.containing);
  function render(plan, { update }) {
    const { renderBoxes, renderByKind } = choices.bind(plan, update);
    const nothing = plan.warnings.length ? "No memory, message or event matches." : "There is nothing to erase.";
    return [
      h("p", listAll(plan).length ? "Nothing has changed yet. What you untick stays." : nothing),
      renderByKind(plan.items),
      countItems(plan.items).messages > 0 && h("p.quiet.small", "A conversation goes with its last message."),
      renderBoxes("Other spellings and doubtful matches, which stay unless ticked", plan.possible),
      renderHold(plan.held),
    ];
  }
  const load = (signal) => requestPlan(selection, signal);
  const label = (plan) => `Erase ${describeCounts(countItems(choices.list(plan))) || (plan.searches ? "the searches" : "")}`.trim();
  confirmPlan(dialog, { ...eraseChosen(dialog, choices), title: "Preview", load, render, label }, firstPlan);
}
