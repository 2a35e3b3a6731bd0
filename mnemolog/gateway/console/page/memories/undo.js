/* Undo a version, or what an author or a conversation has done: choose, preview, apply, and perhaps reverse. */

import { linkToMessage, renderQuote } from "../conversations/messages.js";
import { request } from "../frame/api.js";
import { renderDiff } from "../frame/diff.js";
import { fill, h, renderSection, showToast, userText } from "../frame/dom.js";
import { formatActor, formatLocal, formatMoment, plural, shorten } from "../frame/format.js";
import { createForm, renderClose, renderError, renderField, showResult } from "../frame/forms.js";
import { hasRight, openDialog } from "../frame/frame.js";
import { renderChoice, renderUser, renderWarnings } from "./echoes.js";
import { RETIRED, SHARED } from "./labels.js";

const ACTIONS = {
  retire: "Memories to retire",
  restore: "Memories to restore",
  update: "Memories to change back",
  withdraw: "Messages to withdraw from searches and learning",
  reinstate: "Messages to reinstate",
};
const CONFLICTS = {
  changed: "changed since",
  "key-taken": "another memory has its key",
  echo: "repeats what another undo has taken back",
};
const FIRST_ITEMS = 50;

/** Return the button that undoes one version of a memory, or reverses the undo that has made this version. */
export function renderUndoVersion({ user }, memory, { version, changes }) {
  const undo = changes.find(({ field }) => field === "undo")?.after;
  const selection = undo ? { of: undo, user } : { memory, version, user };
  const label = undo ? "Reverse this undo…" : `${user === SHARED ? "Who was told? " : ""}Undo…`;
  return h("button.link", { onclick: () => openPreview(`Undo version ${version}`, selection) }, label);
}

function openPreview(title, selection) {
  const dialog = openDialog(title, h("div.card", h("h2", title), h("p.quiet.loading", { role: "status" }, "Loading…")));
  showPreview(dialog, selection).catch((error) =>
    fill(dialog, h("div.card", h("h2", title), renderError(error), h("div.end", renderClose("Close")))),
  );
}

export function undoConversation({ user, agent }, conversation) {
  choosePeriod(
    "Undo this conversation",
    h("p", "This takes back its messages, and the memories that were learned from it or written in it."),
    () => ({ user, agent, conversation }),
  );
}

/** Ask whose writes to undo, by default those of the owner's last author. */
export function undoWriter({ user, agent, person, entries = [] }, writer = null, since = null) {
  const actors = [...new Set([writer, ...entries.map(({ actor }) => actor).reverse()])].filter(Boolean);
  if (!actors.length) {
    showToast("The history is still loading");
    return;
  }
  const author = h(
    "select",
    actors.map((actor) => h("option", { value: actor }, formatActor(actor, person))),
  );
  const scopes = [
    [`${user}, agent ${agent}`, { user, agent }],
    [`${user}, all agents`, { user }],
  ];
  if (hasRight("program") && hasRight("auditor")) scopes.push(["Everybody", {}]);
  const scope = h(
    "select",
    scopes.map(([label]) => h("option", label)),
  );
  choosePeriod(
    "Undo an author’s writes",
    [renderField("Author", author), renderField("About", scope)],
    () => ({ writer: author.value, ...scopes[scope.selectedIndex][1] }),
    since,
  );
}

function choosePeriod(title, content, readSelection, since = null) {
  const [from, to] = [since && formatLocal(since), null].map((value) =>
    h("input", { type: "datetime-local", step: 1, value }),
  );
  const readTime = (field, extra = 0) =>
    field.value ? new Date(Date.parse(field.value) + extra).toISOString() : undefined;
  const period = h("div.columns", renderField("Stored from (optional)", from), renderField("Until (optional)", to));
  const dialog = openDialog(
    title,
    createForm([h("h2", title), content, period], h("button.main", "Preview"), () => {
      // The field has whole seconds, and an author may write many times in one.
      const untouched = since && Date.parse(from.value) === Date.parse(formatLocal(since));
      return showPreview(dialog, {
        ...readSelection(),
        since: untouched ? since : readTime(from),
        until: readTime(to, 999),
      });
    }),
  );
}

async function showPreview(dialog, selection) {
  const plan = await request("undo/preview", { method: "POST", body: selection });
  const echoes = plan.changes.filter(({ echo }) => echo);
  const possible = plan.answers.filter((answer) => answer.possible);
  const chosen = new Set(echoes.map(({ id }) => id));
  const count = plan.changes.length;
  const button = h("button.main");
  const showCount = () => {
    const chosenCount = count - echoes.length + chosen.size;
    button.disabled = !chosenCount;
    button.textContent = `Apply ${plural(chosenCount, "change")}`;
  };
  showCount();
  const renderChoices = (title, answers) =>
    renderList(title, answers, (answer) =>
      renderChoice(answer, [userText(shorten(answer.text, 240)), " ", renderUser(answer.user)], chosen, showCount),
    );
  const onchange = ({ target }) =>
    showPreview(dialog, { ...selection, keep_answers: target.checked }).catch((error) => {
      target.checked = !target.checked;
      target.parentNode.after(renderError(error));
    });
  const keepAnswers = h("input", { type: "checkbox", checked: selection.keep_answers, onchange });
  const content = [
    h("h2", "Preview"),
    renderWarnings(plan.warnings),
    h(
      "p",
      count
        ? "Nothing has changed yet. An undo erases nothing at once, and can be reversed within the grace period."
        : "There is nothing to undo.",
    ),
    selection.user === SHARED && !selection.of && renderReach(plan.answers),
    renderCalls(plan.actions),
    Object.entries(ACTIONS).map(([action, title]) =>
      renderItems(
        title,
        plan.changes.filter((change) => change.action === action && !change.echo),
      ),
    ),
    renderChoices("Answers that repeat it, to withdraw", echoes),
    plan.answers.some(({ echo }) => echo) && h("label", keepAnswers, " Keep the answers that repeat it"),
    renderChoices("Answers that may repeat it, and stay unless ticked", possible),
    renderLeftovers({ ...plan, answers: plan.answers.filter((answer) => !answer.possible) }, selection, possible.length > 0),
  ];
  fill(
    dialog,
    createForm(content, button, async () => {
      const choices = {
        leave_out: echoes.map(({ id }) => id).filter((id) => !chosen.has(id)),
        include: possible.map(({ id }) => id).filter((id) => chosen.has(id)),
      };
      const done = await request("undo", { method: "POST", body: { ...selection, ...choices, until: plan.until } });
      const reverse = (event) =>
        showPreview(dialog, { of: done.id, user: selection.user }).catch((error) =>
          event.target.after(renderError(error)),
        );
      showResult(
        dialog,
        selection.of ? "Reversed" : "Undone",
        h("p", { role: "status" }, `${plural(done.changes.length, "change")} applied.`),
        renderWarnings(done.warnings),
        renderCalls(done.actions),
        renderLeftovers(done, selection),
        !selection.of &&
          h(
            "div.goes",
            h("div", h("button", { onclick: reverse }, "Reverse this undo…")),
            h("p.quiet.small", "Or later: ", h("code", `mnemolog undo --of ${done.id}`)),
          ),
      );
    }),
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
    h("p", renderFirst(told, (user) => [renderUser(user), " "], "span")),
  );
}

/** Render the first items, and a `tag` with a button for the others. A shared memory may have reached thousands. */
function renderFirst(items, render, tag) {
  const first = items.slice(0, FIRST_ITEMS).map(render);
  if (items.length <= FIRST_ITEMS) return first;
  const onclick = () => more.replaceWith(...items.slice(FIRST_ITEMS).flatMap(render));
  const more = h(tag, h("button.link", { type: "button", onclick }, `Show all ${items.length.toLocaleString("en")}`));
  return [...first, more];
}

const renderList = (title, items, render) =>
  renderSection(`${title}: ${items.length.toLocaleString("en")}`, renderFirst(items, render, "li"));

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

function renderLeftovers({ changes, conflicts, answers }, selection, hasPossible = false) {
  const echoes = new Set(changes.filter(({ echo }) => echo).map(({ id }) => id));
  const others = answers.filter(({ id }) => !echoes.has(id));
  return [
    renderItems("Conflicts, which stay as they are", conflicts),
    renderList(`${echoes.size || hasPossible ? "Other answers" : "Answers"} that were given any of this`, others, (answer) =>
      renderQuote(answer, answer.user !== selection.user && ["to ", renderUser(answer.user)]),
    ),
  ];
}

function renderItems(title, items) {
  return renderList(title, items, ({ text, before, user, reason, action, retired }) =>
    h(
      "li.hit",
      before ? renderDiff(before, text) : userText(text),
      " ",
      renderUser(user),
      " ",
      reason && h("span.chip.then", CONFLICTS[reason]),
      action === "update" && retired && h("span.chip.then", `not current: ${RETIRED[retired]}`),
    ),
  );
}
