/* Undo a version, or what an author or a conversation has done, or events of one type: choose, preview, apply, and perhaps reverse. */

import { linkToMessage, renderQuote } from "../conversations/messages.js";
import { isTransient, request } from "../frame/api.js";
import { confirmPlan, renderWarnings } from "../frame/confirm.js";
import { openDialog, showResult, watchResult } from "../frame/dialog.js";
import { renderDiff } from "../frame/diff.js";
import { fill, h, renderSection, showToast, userText } from "../frame/dom.js";
import { watchChanges } from "../frame/feed.js";
import { formatActor, formatLocal, formatMoment, plural, shorten } from "../frame/format.js";
import { createConditionField, createForm, readCondition, renderField } from "../frame/forms.js";
import { hasRight, session } from "../frame/frame.js";
import { renderChoice, renderUser } from "./echoes.js";
import { RETIRED, SHARED } from "./labels.js";

/** The title of each action's list in a plan, and in a result. */
const ACTIONS = {
  retire: ["Memories to retire", "Memories retired"],
  restore: ["Memories to restore", "Memories restored"],
  update: ["Memories to change back", "Memories changed back"],
  withdraw: ["Messages to withdraw from searches and learning", "Messages withdrawn"],
  reinstate: ["Messages to reinstate", "Messages reinstated"],
  "withdraw event": ["Events to withdraw from queries", "Events withdrawn"],
  "reinstate event": ["Events to reinstate", "Events reinstated"],
};
const CONFLICTS = {
  changed: "changed since",
  "key-taken": "another memory has its key",
  echo: "repeats what another undo has taken back",
};
const FIRST_ITEMS = 50;
/** The lists of the open dialog that are shown in full. They stay so when the plan changes. */
const expandedLists = new Set();

const requestPlan = (body, signal) => request("undo/preview", { method: "POST", body, signal });

/** Return the button that undoes one version of a memory, or reverses the undo that has made this version. */
export function renderUndoVersion({ user }, memory, { version, changes }) {
  const undo = changes.find(({ field }) => field === "undo")?.after;
  const selection = undo ? { of: undo } : { memory, version, user };
  const label = undo ? "Reverse this undo…" : `${user === SHARED ? "Who was told? " : ""}Undo…`;
  return h("button.link", { onclick: () => confirmUndo(openDialog(`Undo version ${version}`), selection) }, label);
}

export function reverseUndo(undo) {
  confirmUndo(openDialog("Reverse this undo"), { of: undo });
}

export function undoConversation({ user, agent }, conversation) {
  choosePeriod(
    "Undo this conversation",
    h("p", "This takes back its messages, and the memories that were learned from it or written in it."),
    () => ({ user, agent, conversation }),
  );
}

/** Ask whose writes about a user to undo. The user's history lists no events, so their writers are asked for. */
export async function undoAboutUser(owner) {
  const { items } = await request("events/count", { query: { user: owner.user, by: "writer" } });
  const entries = [...items.map(({ writer }) => ({ actor: writer })), ...(owner.entries ?? [])];
  if (owner.agent ? owner.entries?.length : entries.length) undoWriter({ ...owner, entries });
  else showToast(owner.agent ? "The history is still loading" : "There is nothing to undo");
}

/** Ask whose writes to undo, by default those of the owner's last author. A type or a condition selects only events. */
export function undoWriter({ user, agent, person, entries = [] }, writer = null, since = null) {
  const actors = [...new Set([writer, ...entries.map(({ actor }) => actor).reverse()])].filter(Boolean);
  const author = h(
    "select",
    actors.map((actor) => h("option", { value: actor }, formatActor(actor, person))),
    h("option", { value: "" }, "Any author"),
  );
  // The page's agent is not the default, because the author's other writes would silently stay.
  const scopes = session.agent && agent ? [] : [[`${user}, all agents`, { user }]];
  if (agent) scopes.push([`${user}, agent ${agent}`, { user, agent }]);
  if (hasRight("program") && hasRight("auditor")) scopes.push(["Everybody", {}]);
  const scope = h(
    "select",
    scopes.map(([label]) => h("option", label)),
  );
  const types = h("datalist", { id: "event-types" });
  const type = h("input", { type: "text", list: types.id, autocomplete: "off", spellcheck: "false" });
  const where = createConditionField('{"body.score": {"$lt": 0}}');
  function readSelection(period) {
    const events = { type: type.value.trim() || undefined, where: readCondition(where) };
    if (!author.value && !((events.type || events.where) && period.since))
      throw new Error("For any author, give an event type or a condition, and a time under “Stored from”.");
    return { writer: author.value || undefined, ...events, ...scopes[scope.selectedIndex][1] };
  }
  const content = [
    renderField("Author", author),
    renderField("About", scope),
    h("div.columns", renderField("Only events of this type (optional)", type), renderField("Only events that meet (optional)", where)),
    types,
  ];
  const { signal } = choosePeriod("Undo an author’s writes", content, readSelection, since);
  async function suggestTypes() {
    if (!types.isConnected) return;
    const { items } = await request("events/count", { query: { user, by: "type" }, signal });
    fill(types, items.map((group) => h("option", { value: group.type })));
  }
  suggestTypes().catch(() => {}); // The field works without suggestions.
  watchChanges(suggestTypes, signal, () => user);
}

/** Ask for a period, and preview the undo that `readSelection` returns for it. Return the dialog. */
function choosePeriod(title, content, readSelection, since = null) {
  const [from, to] = [since && formatLocal(since), null].map((value) =>
    h("input", { type: "datetime-local", step: 1, value }),
  );
  const readTime = (field) => (field.value ? new Date(field.value).toISOString() : undefined);
  const fields = h("div.columns", renderField("Stored from (optional)", from), renderField("Until (optional)", to));
  const dialog = openDialog(
    title,
    createForm([h("h2", title), content, fields], h("button.main", "Preview"), async () => {
      // The field has whole seconds, and an author may write many times in one.
      const untouched = since && Date.parse(from.value) === Date.parse(formatLocal(since));
      const period = { since: untouched ? since : readTime(from), until: readTime(to)?.replace("000Z", "999999Z") };
      const selection = { ...readSelection(period), ...period };
      confirmUndo(dialog, selection, await requestPlan(selection, dialog.signal));
    }),
  );
  return dialog;
}

/** Show an undo's plan. What the undo takes back depends on the chosen answers, so each choice asks for a new plan. */
function confirmUndo(dialog, selection, firstPlan = null) {
  const leftOut = new Set();
  const included = new Set();
  let keepsAnswers = false;
  // An author who keeps writing would change every plan, so the user may choose to end where the first plan did.
  let firstEnd = firstPlan?.until;
  let until = selection.until;
  const makeRequest = () => ({ ...selection, until, keep_answers: keepsAnswers, leave_out: [...leftOut], include: [...included] });

  async function load(signal) {
    try {
      const plan = await requestPlan(makeRequest(), signal);
      firstEnd ??= plan.until;
      return plan;
    } catch (error) {
      // A chosen answer may have been erased, or may only have been in the plan because of another. The error names it.
      const stale = [...leftOut, ...included].find((id) => error.message.includes(id));
      if (!(leftOut.delete(stale) || included.delete(stale))) throw error;
      return load(signal);
    }
  }

  function render(plan, { replan }) {
    const withdrawn = new Set(plan.changes.filter(({ echo }) => echo).map(({ id }) => id));
    const possible = plan.answers.filter((answer) => answer.possible);
    const echoes = plan.answers.filter(({ id, possible }) => !possible && (withdrawn.has(id) || (leftOut.has(id) && !keepsAnswers)));
    const listed = new Set([...echoes, ...possible]);
    const renderChoices = (title, answers, onTick) =>
      renderList(title, answers, (answer) =>
        renderChoice(answer, [userText(shorten(answer.text, 240)), " ", renderUser(answer.user)], withdrawn.has(answer.id), (isTicked) => {
          onTick(answer.id, isTicked);
          replan();
        }),
      );
    function onchange({ target }) {
      keepsAnswers = target.checked;
      replan();
    }
    function renderEndChoice() {
      const box = h("input", { type: "checkbox", checked: until === firstEnd });
      box.onchange = () => {
        until = box.checked ? firstEnd : selection.until;
        replan();
      };
      return h("label", box, " Leave what was written after the first preview");
    }
    const hasGrown = !selection.of && plan.changes.length > 0 && plan.until > firstEnd;
    return [
      h(
        "p",
        plan.changes.length
          ? "Nothing has changed yet. An undo erases nothing at once, and can be reversed within the grace period."
          : "There is nothing to undo.",
      ),
      renderSelection(selection),
      (hasGrown || until === firstEnd) && renderEndChoice(),
      selection.user === SHARED && !selection.of && renderReach(plan.answers),
      renderCalls(plan.actions),
      renderChanges(plan.changes.filter(({ echo }) => !echo)),
      renderChoices("Answers that repeat it, to withdraw", echoes, (id, isTicked) => leftOut[isTicked ? "delete" : "add"](id)),
      plan.answers.some(({ echo }) => echo) &&
        h("label", h("input", { type: "checkbox", checked: keepsAnswers, onchange }), " Keep the answers that repeat it"),
      renderChoices("Answers that may repeat it, and stay unless ticked", possible, (id, isTicked) =>
        included[isTicked ? "add" : "delete"](id),
      ),
      renderLeftovers(plan, selection, listed),
    ];
  }

  function report(done) {
    const withdrawn = new Set(done.changes.map(({ id }) => id));
    const reverse = () => confirmUndo(dialog, { of: done.id });
    showResult(
      dialog,
      selection.of ? "Reversed" : "Undone",
      `${plural(done.changes.length, "change")} applied.`,
      renderSelection(selection),
      until !== selection.until && h("p.note.then", "What was written after the first preview has not been undone."),
      renderWarnings(done.warnings),
      renderCalls(done.actions),
      renderChanges(done.changes, true),
      renderLeftovers(done, selection, new Set(done.answers.filter(({ id }) => withdrawn.has(id)))),
      !selection.of &&
        h(
          "div.goes",
          h("div", h("button", { onclick: reverse }, "Reverse this undo…")),
          h("p.quiet.small", "Or later: ", h("code", `mnemolog undo --of ${done.id}`)),
        ),
    );
    // Its reversal has what an undo has changed, and a repeat has what it has left.
    watchResult(dialog, selection.user, (signal) => listPlanned([{ of: done.id }, makeRequest()], signal));
  }

  const action = {
    title: "Preview",
    load,
    render,
    label: ({ changes }) => (changes.length ? `Apply ${plural(changes.length, "change")}` : ""),
    isReady: ({ changes }) => changes.length > 0,
    identify: ({ digest }) => digest,
    apply: async ({ digest }) =>
      report(await request("undo", { method: "POST", body: { ...makeRequest(), expected: digest }, signal: null })),
    recover(plan, current) {
      const isDone = current?.changes.length === 0;
      if (isDone) report(plan);
      return isDone;
    },
  };
  expandedLists.clear();
  confirmPlan(dialog, action, firstPlan);
}

/** Return the ids of all items in these undos' plans. An undo that the server refuses has none. */
async function listPlanned(selections, signal) {
  const listIds = ({ changes, conflicts, answers, actions }) => [...changes, ...conflicts, ...answers, ...actions].map(({ id }) => id);
  const list = (selection) => requestPlan(selection, signal).then(listIds, (error) => (isTransient(error) ? Promise.reject(error) : []));
  return (await Promise.all(selections.map(list))).flat();
}

/** Say which writes the user has selected. The dialog's title already names a version, or a whole conversation. */
function renderSelection({ writer, type, where, user, agent, since, until }) {
  if (!(writer || since || until)) return null;
  const period = [since && ` from ${formatMoment(since)}`, until && ` until ${formatMoment(until)}`];
  const about = [user ? userText(user) : "everybody", agent && [", agent ", userText(agent)]];
  const events = [type && [" of type ", h("span.chip", userText(type))], where && [" that meet ", h("code", JSON.stringify(where))]];
  const author = writer ? userText(formatActor(writer)) : "any author";
  return h("p.quiet", type || where ? ["Events", events, ", written"] : "Written", " by ", author, " about ", about, period, ".");
}

function renderChanges(changes, isDone = false) {
  const nameList = ({ id, action }) => (id.includes("/") ? `${action} event` : action); // An event's id is SESSION/SEQUENCE.
  return Object.entries(ACTIONS).map(([name, titles]) =>
    renderItems(titles[Number(isDone)], changes.filter((change) => nameList(change) === name)),
  );
}

/** Return how far a shared memory has spread, and the names of those who were told it. */
function renderReach(answers) {
  const given = new Set(answers.map(({ user }) => user));
  const told = [...new Set(answers.filter(({ echo }) => echo).map(({ user }) => user))].sort();
  const countPeople = (count) => plural(count, "user", "users");
  return h(
    "section",
    h("h3", `Told to ${countPeople(told.length)}`),
    h("p.quiet.small", `It has reached ${plural(answers.length, "answer")} to ${countPeople(given.size)}.`),
    h("p", renderFirst("told", told, (user) => [renderUser(user), " "], "span")),
  );
}

/** Render the first items, and a `tag` with a button for the others. A shared memory may have reached thousands. */
function renderFirst(name, items, render, tag) {
  if (items.length <= FIRST_ITEMS || expandedLists.has(name)) return items.map(render);
  function onclick() {
    expandedLists.add(name);
    more.replaceWith(...items.slice(FIRST_ITEMS).flatMap(render));
  }
  const more = h(tag, h("button.link", { type: "button", onclick }, `Show all ${items.length.toLocaleString("en")}`));
  return [...items.slice(0, FIRST_ITEMS).map(render), more];
}

const renderList = (title, items, render) =>
  renderSection(`${title}: ${items.length.toLocaleString("en")}`, renderFirst(title, items, render, "li"));

/** Return the tool calls that may have rested on what is undone. The chat route stores only a call's id. */
function renderCalls(calls) {
  return renderList("Tool calls to check, which an undo cannot reverse", calls, (call) => {
    const text = call.tool === null ? `The call ${call.call} on the chat route` : `${call.tool}(${call.text})`;
    return h(
      "li.hit",
      h("a", { href: linkToMessage(call) }, userText(shorten(text, 240))),
      h("p.quiet.small", formatMoment(call.created), " · for ", renderUser(call.user)),
    );
  });
}

/** Return the conflicts, and the answers that are not `listed` elsewhere. */
function renderLeftovers({ conflicts, answers }, selection, listed) {
  const others = answers.filter((answer) => !listed.has(answer));
  return [
    renderItems("Conflicts, which stay as they are", conflicts),
    renderList(`${listed.size ? "Other answers" : "Answers"} that were given any of this`, others, (answer) =>
      renderQuote(answer, answer.user !== selection.user && ["to ", renderUser(answer.user)]),
    ),
  ];
}

/** Return an event's session and sequence id. A session that was created through an SDK has no name. */
function renderEventPlace(id, name) {
  const [sessionId, sequence] = id.split("/");
  return h("span.chip.place", userText(name ?? sessionId), `, event ${sequence}`);
}

function renderItems(title, items) {
  return renderList(title, items, ({ id, text, before, user, conversation, reason, action, retired }) =>
    h(
      "li.hit",
      before ? renderDiff(before, text) : userText(text),
      " ",
      renderUser(user),
      " ",
      id.includes("/") && [renderEventPlace(id, conversation), " "],
      reason && h("span.chip.then", CONFLICTS[reason]),
      action === "update" && retired && h("span.chip.then", `not current: ${RETIRED[retired]}`),
    ),
  );
}
