/* Erase a memory, a message, a conversation, or all that contains a text. Each shows first what goes. */

import { ignoreMissing, parseJson, request } from "../frame/api.js";
import { fill, h, renderSection, showToast, userText } from "../frame/dom.js";
import { plural, shorten } from "../frame/format.js";
import { createForm, renderField, showResult } from "../frame/forms.js";
import { closePane, hasRight, openDialog } from "../frame/frame.js";
import { offerReceipt } from "../log/erasures.js";
import { renderChoice, renderWarnings } from "./echoes.js";

const KINDS = { memory: "Memories", message: "Messages" };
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

const requestPlan = (body) => request("forget/preview", { method: "POST", body });
const renderFinal = () => h("p.quiet.small", "This cannot be undone.");
const renderHold = (held) => held && h("p.note.then", "A legal hold keeps all of this user’s data.");

function describeCounts({ memories, messages }) {
  const counts = [memories && plural(memories, "memory", "memories"), messages && plural(messages, "message")];
  return counts.filter(Boolean).join(" and ") || "Nothing";
}

function countItems(items) {
  const memories = items.filter(({ kind }) => kind === "memory").length;
  return { memories, messages: items.length - memories };
}

const describeItem = ({ text, reason, conversation, kind }) => [
  userText(shorten(text, 240)),
  " ",
  kind === "message" && h("span.chip", userText(conversation)),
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

const listChosen = ({ items, possible }, chosen) => [...items, ...possible].filter(({ id }) => chosen.has(id));

/** Erase the `chosen` items. The server refuses if one that was left out would go with them. */
function applyPlan(plan, chosen) {
  const ids = listChosen(plan, chosen).map(({ id }) => id);
  const keep = plan.items.map(({ id }) => id).filter((id) => !chosen.has(id));
  return request("forget", { method: "POST", body: { user: plan.user, ids, keep } });
}

/** Return the functions for a plan's boxes. An item that only goes with others follows them, and is no choice. */
function createBoxes({ items, possible }, chosen, onChoose = () => {}) {
  const boxes = new Map();
  const followers = [...items, ...possible].filter(({ goes_with }) => goes_with.length > 0);
  const updateBoxes = () => {
    for (const { id, goes_with } of followers) chosen[goes_with.some((other) => chosen.has(other)) ? "add" : "delete"](id);
    for (const [id, box] of boxes) box.checked = chosen.has(id);
    onChoose();
  };
  const renderBox = (item) => {
    const line = renderChoice(item, describeItem(item), chosen, updateBoxes);
    boxes.set(item.id, Object.assign(line.querySelector("input"), { disabled: item.goes_with.length > 0 }));
    return line;
  };
  const renderBoxes = (title, group) => renderSection(`${title}: ${group.length}`, group.map(renderBox));
  const renderByKind = (group, titles = KINDS) =>
    Object.entries(titles).map(([kind, title]) => renderBoxes(title, group.filter((item) => item.kind === kind)));
  return { renderBoxes, renderByKind, updateBoxes };
}

function showErased(dialog, counts, ...more) {
  closePane();
  const status = h("p", { role: "status" }, `${describeCounts(counts)} can no longer be read or found.`);
  showResult(dialog, "Erased", status, more);
}

/** Ask about one memory or message. It takes along what goes with it; the rest of its plan is a choice. */
async function eraseOne({ id, user, text }, noun, choice) {
  const plan = await requestPlan({ user, about: id }).catch((error) => showToast(error.message));
  if (!plan) return;
  const goesAnyway = (item) => item.goes_with.includes(id);
  const others = plan.items.filter((item) => item.id !== id);
  const optional = others.filter((item) => !goesAnyway(item));
  const chosen = new Set([id, ...others.filter(goesAnyway).map((item) => item.id)]);
  const { renderBoxes, renderByKind, updateBoxes } = createBoxes(plan, chosen);
  // The boxes show what goes, so the one for all copies ticks the others, or clears them.
  const onchange = ({ target }) => {
    for (const item of optional) chosen[target.checked ? "add" : "delete"](item.id);
    updateBoxes();
  };
  const withCopies = h("input", { type: "checkbox", onchange });
  const content = [
    h("h2", `Erase this ${noun}?`),
    renderWarnings(plan.warnings),
    h("p.full", userText(shorten(text))),
    others.length > optional.length && [
      h("p", "Erased with it:"),
      renderItems(others.filter(goesAnyway)),
    ],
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
    }),
    renderHold(plan.held),
    renderFinal(),
  ];
  const dialog = openDialog(
    `Erase a ${noun}`,
    createForm(content, h("button.danger.main", { disabled: plan.held }, "Erase it"), async () => {
      const counts = await applyPlan(plan, chosen);
      showErased(dialog, counts, noun === "memory" && hasRight("auditor") && offerReceipt(id));
    }),
  );
}

export function eraseMemory({ memory }) {
  return eraseOne(memory, "memory", "Also erase the messages that said it or repeat it");
}

export function eraseMessage(message) {
  return eraseOne(message, "message", "Also erase the answers that repeat it");
}

export function eraseConversation({ user, agent, person, memories, retired }, { name, title, messages }) {
  const learned = [...memories, ...retired].filter((memory) => memory.conversation === name && memory.sources.length);
  const content = [
    h("h2", "Erase this conversation?"),
    h("p", userText(title || name), ` has ${plural(messages, "message")}. What was learned from them goes, too.`),
    renderItems(learned.map(({ text }) => ({ text, kind: "memory" }))),
    renderHold(person.hold),
    renderFinal(),
  ];
  const dialog = openDialog(
    "Erase a conversation",
    createForm(content, h("button.danger.main", { disabled: Boolean(person.hold) }, "Erase it"), async () => {
      const path = `conversations/${encodeURIComponent(name)}`;
      await request(path, { method: "DELETE", query: { user, agent } }).catch(ignoreMissing);
      showErased(dialog, { memories: learned.length, messages });
    }),
  );
}

/** Ask for a text or a condition. The text stays out of the address, and out of what the browser suggests later. */
export function forgetMatches({ user, agent }) {
  const text = h("input", { type: "text", dir: "auto", autocomplete: "off", spellcheck: "false" });
  const where = h("input", { type: "text", spellcheck: "false", placeholder: '{"topic": "billing"}' });
  const scope = h("select", h("option", "All agents"), h("option", agent));
  const content = [
    h("h2", "Forget one thing about ", userText(user)),
    renderField("Memories and messages that contain this text", text),
    renderField("Whose metadata meets this condition (optional)", where),
    renderField("Kept by", scope),
  ];
  const dialog = openDialog(
    "Forget one thing",
    createForm(content, h("button.main", "Preview"), async () => {
      const condition = where.value.trim() ? parseJson(where.value) : undefined;
      if (condition === null) throw new Error(`The condition must be JSON, such as ${where.placeholder}.`);
      if (!text.value && !condition) throw new Error("Give a text, a condition or both.");
      const among = { user, agent: scope.selectedIndex ? agent : undefined };
      showPlan(dialog, await requestPlan({ ...among, containing: text.value || undefined, where: condition }));
    }),
  );
}

function showPlan(dialog, plan) {
  const { items, possible, held } = plan;
  const chosen = new Set(items.map(({ id }) => id));
  const button = h("button.danger.main");
  const showCount = () => {
    button.disabled = held || !chosen.size;
    button.textContent = chosen.size ? `Erase ${describeCounts(countItems(listChosen(plan, chosen)))}` : "Erase";
  };
  showCount();
  const { renderBoxes, renderByKind } = createBoxes(plan, chosen, showCount);
  const isEmpty = items.length + possible.length === 0;
  const content = [
    h("h2", "Preview"),
    h("p", isEmpty ? "There is nothing to erase." : "Nothing has changed yet. What you untick stays."),
    renderByKind(items),
    renderBoxes("Other spellings, which stay unless ticked", possible),
    renderHold(held),
    !isEmpty && renderFinal(),
  ];
  fill(
    dialog,
    createForm(content, button, async () => showErased(dialog, await applyPlan(plan, chosen))),
  );
}
