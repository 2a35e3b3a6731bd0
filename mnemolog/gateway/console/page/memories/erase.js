/* Erase a memory, a message, a conversation, or all that contains a text. Each shows first what goes. */

import { ignoreMissing, parseJson, request } from "../frame/api.js";
import { fill, h, renderSection, showToast, userText } from "../frame/dom.js";
import { plural, shorten } from "../frame/format.js";
import { createForm, renderField, showResult } from "../frame/forms.js";
import { closePane, hasRight, openDialog } from "../frame/frame.js";
import { offerReceipt } from "../log/erasures.js";
import { renderChoice, renderWarnings } from "./echoes.js";

const REASONS = {
  source: "its source",
  learned: "learned beside a message that goes",
  replaced: "an earlier statement",
  title: "in the title",
  name: "in a name or key",
  metadata: "in the metadata",
  "earlier-version": "in an earlier version",
};
const SHOWN_ITEMS = 200;

const requestPlan = (body) => request("forget/preview", { method: "POST", body });
const applyPlan = (user, items) => request("forget", { method: "POST", body: { user, ids: items.map(({ id }) => id) } });
const renderFinal = () => h("p.quiet.small", "This cannot be undone.");
const renderHold = (held) => held && h("p.note.then", "A legal hold keeps all of this person’s data.");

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
  return Object.entries({ memory: "Memories", message: "Messages" }).map(([kind, title]) => {
    const group = items.filter((item) => item.kind === kind);
    const more = group.length - SHOWN_ITEMS;
    return renderSection(`${title}: ${group.length}`, [
      ...group.slice(0, SHOWN_ITEMS).map(renderItem),
      more > 0 && h("li.hit.quiet", `and ${more.toLocaleString("en")} more`),
    ]);
  });
}

/** Return the items that go with these `chosen` answers. A memory stays if all the messages that it goes with stay. */
function listChosen({ items, possible }, chosen) {
  const spared = new Set(items.filter(({ id, reason }) => reason === "echo" && !chosen.has(id)).map(({ id }) => id));
  const isSpared = ({ id, goes_with }) =>
    spared.has(id) || (goes_with.length > 0 && goes_with.every((message) => spared.has(message)));
  return [...items.filter((item) => !isSpared(item)), ...possible.filter(({ id }) => chosen.has(id))];
}

function showErased(dialog, counts, ...more) {
  closePane();
  const status = h("p", { role: "status" }, `${describeCounts(counts)} can no longer be read or found.`);
  showResult(dialog, "Erased", status, more);
}

/** Ask about one memory or message. It takes along what `goesAnyway`; the rest of its plan is a choice. */
async function eraseOne({ id, user, text }, noun, choice, goesAnyway) {
  const plan = await requestPlan({ user, about: id }).catch((error) => showToast(error.message));
  if (!plan) return;
  const others = plan.items.filter((item) => item.id !== id);
  const optional = others.filter((item) => !goesAnyway(item));
  const echoes = optional.filter(({ reason }) => reason === "echo");
  const chosen = new Set();
  // The boxes show what goes, so the one for all copies ticks the echoes, or clears them.
  const answers = h("div");
  const renderChoices = (title, items) =>
    renderSection(
      `${title}: ${items.length}`,
      items.map((item) => renderChoice(item, describeItem(item), chosen)),
    );
  const showEchoes = () => fill(answers, renderChoices("Answers that repeat it", echoes));
  const onchange = ({ target }) => {
    for (const echo of echoes) chosen[target.checked ? "add" : "delete"](echo.id);
    showEchoes();
  };
  const withCopies = h("input", { type: "checkbox", onchange });
  showEchoes();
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
        renderItems(optional.filter(({ reason }) => reason !== "echo")),
        answers,
        h("p.quiet.small", "Otherwise agents can still find what was said."),
      ),
    renderChoices("Answers that may repeat it, and stay unless ticked", plan.possible),
    renderHold(plan.held),
    renderFinal(),
  ];
  const dialog = openDialog(
    `Erase a ${noun}`,
    createForm(content, h("button.danger.main", { disabled: plan.held }, "Erase it"), async () => {
      const isWhole = withCopies.checked || !optional.length;
      const counts = await applyPlan(user, isWhole ? listChosen(plan, chosen) : [id, ...chosen].map((id) => ({ id })));
      showErased(dialog, counts, noun === "memory" && hasRight("auditor") && offerReceipt(id));
    }),
  );
}

export function eraseMemory({ memory, replaced }) {
  const isPredecessor = (item) => replaced.some(({ id }) => id === item.id);
  return eraseOne(memory, "memory", "Also erase the messages that said it or repeat it", isPredecessor);
}

export function eraseMessage(message) {
  const isLearned = (item) => item.reason === "learned" && item.conversation === message.conversation;
  return eraseOne(message, "message", "Also erase the answers that repeat it", isLearned);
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

function showPlan(dialog, { user, items, held }) {
  const content = [
    h("h2", "Preview"),
    h("p", items.length ? "Nothing has changed yet." : "There is nothing to erase."),
    renderItems(items),
    renderHold(held),
    items.length > 0 && renderFinal(),
  ];
  const label = items.length ? `Erase ${describeCounts(countItems(items))}` : "Erase";
  fill(
    dialog,
    createForm(content, h("button.danger.main", { disabled: held || !items.length }, label), async () =>
      showErased(dialog, await applyPlan(user, items)),
    ),
  );
}
