/* Erase a memory, a message, an event, a conversation, or all that contains a text. Each shows first what goes. */

import { ignoreMissing, request } from "../frame/api.js";
import { confirmPlan, renderWarnings } from "../frame/confirm.js";
import { openDialog, showResult } from "../frame/dialog.js";
import { h, userText } from "../frame/dom.js";
import { describeCounts, plural, shorten } from "../frame/format.js";
import { createConditionField, createForm, readCondition, renderField } from "../frame/forms.js";
import { closePane, hasRight, session } from "../frame/frame.js";
import { offerReceipt } from "../log/erasures.js";
import { renderHoldReasons } from "../people/holds.js";
import { Choices, countItems, listAll, listUnlisted, renderGroup, renderItems, requestPlan } from "./choices.js";
import { watchListed, watchMatches } from "./quoted.js";

/** Return the end of every preview: what else happens when the `chosen` items go, and any hold that prevents it. */
const renderConsequences = ({ restored, held, holdReasons }, chosen) => [
  renderSystemMessages("This also erases", chosen),
  renderRestored("Older memories that become current again", restored),
  held && h("div.note.then", h("p", "A legal hold keeps this data, so it cannot be erased."), renderHoldReasons(holdReasons)),
];
const renderUnlisted = (plan) => renderGroup("Other memories that go with your choice", listUnlisted(plan));

/** A plan has only the number of system messages, because not everybody who may erase them may read them. */
function renderSystemMessages(lead, items) {
  const count = items.reduce((sum, item) => sum + (item.system_messages ?? 0), 0);
  const loss = "Later turns that repeat an erased text lose it, too.";
  return count > 0 && h("p.note.then", `${lead} ${plural(count, "system message")} from the same published turns. ${loss}`);
}

function renderRestored(title, memories = []) {
  const advice = "What replaced them is erased too. If they are outdated, retire them afterwards.";
  const items = memories.map((memory) => ({ ...memory, kind: "memory" }));
  return items.length > 0 && h("div.note", renderGroup(title, items), h("p.quiet.small", advice));
}

function showErased(dialog, title, chosen, { restored, ...counts }, ...more) {
  if (dialog.open) closePane();
  const erased = describeCounts(counts);
  const summary = erased ? `${erased} can no longer be read or found.` : "All of it had already been erased.";
  const effects = [renderSystemMessages("This has also erased", chosen), renderRestored("Older memories that are current again", restored)];
  showResult(dialog, title, summary, effects, more);
}

/** Return the parts of an action that erases the chosen items. The server refuses if anything else would go with them. */
function eraseChosen(dialog, choices, renderMore = () => null) {
  function report(plan, result) {
    const chosen = new Set(choices.list(plan));
    const kept = plan.items.filter((item) => !chosen.has(item));
    const doubtful = plan.possible.filter((item) => !chosen.has(item) && !item.goes_with.length);
    const title = choices.match && kept.length + doubtful.length > 0 ? "Erased in part" : "Erased";
    const leftovers = [
      kept.length > 0 && h("p", `You have kept ${describeCounts(countItems(kept))}.`),
      renderItems(kept),
      renderGroup("Doubtful matches that were not erased", doubtful),
    ];
    if (chosen.size) showErased(dialog, title, [...chosen], result, leftovers, renderWarnings(plan.warnings), renderMore());
    else showResult(dialog, title, "This user’s recorded searches have been erased.", leftovers);
    watchListed(dialog, plan.user, !plan.items.some(({ isSubject }) => isSubject) && choices.fetchPlan);
  }
  return {
    isFinal: true,
    load: (signal) => choices.load(signal),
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
      if (isDone) report(plan, { ...countItems(choices.list(plan)), restored: plan.restored });
      return isDone;
    },
  };
}

/** Ask about one memory, message or event. It takes along what goes with it; the rest of its plan is a choice. */
function eraseOne({ id, user }, noun, choice, receipt = { id }) {
  const dialog = openDialog(`Erase this ${noun}`);
  const choices = new Choices(fetchPlan, () => false);
  const withCopies = h("input", { type: "checkbox" });
  const goesAnyway = (item) => item.goes_with.includes(id);

  async function fetchPlan(signal) {
    const plan = await requestPlan({ user, about: id }, signal);
    return { ...plan, items: plan.items.map((item) => (item.id === id ? { ...item, isSubject: true } : item)) };
  }
  function render(plan, controls) {
    const { renderBoxes, renderByKind, tick } = choices.bind(plan, controls);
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
      renderUnlisted(plan),
      renderConsequences(plan, choices.list(plan)),
    ];
  }
  const erasure = eraseChosen(dialog, choices, () => hasRight("auditor") && offerReceipt(receipt));
  confirmPlan(dialog, { ...erasure, title: `Erase this ${noun}?`, render, label: () => "Erase it" });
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
  function report({ items, possible, restored }) {
    const left = renderGroup("Memories from this conversation that were not erased", possible);
    showErased(dialog, "Erased", items, { ...countItems(items), restored }, left);
    watchListed(dialog, user);
  }
  confirmPlan(dialog, {
    title: "Erase this conversation?",
    isFinal: true,
    load: (signal) => requestPlan({ user, agent, conversation: name }, signal),
    render: ({ items, ...plan }) => [
      h(
        "p",
        userText(title || name),
        ` has ${describeCounts({ messages: countItems(items).messages })}. `,
        countItems(items).memories ? "What was learned from them goes, too." : "No memory goes with them.",
      ),
      renderItems(items.filter(({ kind }) => kind === "memory")),
      renderGroup("Memories from this conversation that stay", plan.possible),
      renderConsequences(plan, items),
    ],
    label: () => "Erase it",
    isReady: ({ held }) => !held,
    async apply(plan) {
      const path = `conversations/${encodeURIComponent(name)}`;
      await request(path, { method: "DELETE", query: { user, agent }, signal: null }).catch(ignoreMissing);
      report(plan);
    },
    recover(plan, current) {
      if (!current) report(plan);
      return !current;
    },
  });
}

/** Ask for a text or a condition. The text stays out of the address, and out of what the browser suggests later. */
export function forgetMatches({ user, agent }) {
  const text = h("input", { type: "text", dir: "auto", autocomplete: "off", spellcheck: "false" });
  const where = createConditionField('{"topic": "billing"}');
  const scope = h("select", h("option", { disabled: Boolean(session.agent) }, "All agents"), h("option", agent));
  const content = [
    h("h2", "Forget one thing about ", userText(user)),
    renderField("Memories, messages and events that contain this text", text),
    renderField("Whose metadata, or whose event body, meets this condition (optional)", where),
    agent && renderField("Kept by", scope),
  ];
  function readSelection() {
    const condition = readCondition(where);
    // A space that was pasted along would turn the exact copies into doubtful matches.
    const containing = text.value.trim() || undefined;
    if (!containing && !condition) throw new Error("Give a text, a condition or both.");
    return { user, agent: scope.selectedIndex ? agent : undefined, containing, where: condition };
  }
  const form = createForm(content, h("button.main", "Preview"), () => confirmMatches(dialog, readSelection()));
  const dialog = openDialog("Forget one thing", form);
  watchMatches(dialog, user, form, readSelection);
}

async function confirmMatches(dialog, selection) {
  const choices = new Choices((signal) => requestPlan(selection, signal), (_, isCertain) => isCertain, selection.containing);
  function render(plan, controls) {
    const { renderBoxes, renderByKind } = choices.bind(plan, controls);
    const nothing = plan.warnings.length ? "No memory, message or event matches." : "There is nothing to erase.";
    return [
      h("p", listAll(plan).length ? "Nothing has changed yet. What you untick stays." : nothing),
      renderByKind(plan.items),
      countItems(plan.items).messages > 0 && h("p.quiet.small", "A conversation goes with its last message."),
      renderBoxes("Other spellings and doubtful matches, which stay unless ticked", plan.possible),
      renderUnlisted(plan),
      renderConsequences(plan, choices.list(plan)),
    ];
  }
  const label = (plan) => `Erase ${describeCounts(countItems(choices.list(plan))) || (plan.searches ? "the searches" : "")}`.trim();
  confirmPlan(dialog, { ...eraseChosen(dialog, choices), title: "Preview", render, label }, await choices.load(dialog.signal));
}
