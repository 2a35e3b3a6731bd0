/* Undo what an author or a conversation has done: choose, preview, apply, and reverse if that was a mistake. */

import { renderQuote } from "../conversations/messages.js";
import { request } from "../frame/api.js";
import { renderDiff } from "../frame/diff.js";
import { fill, h, renderSection, showToast, userText } from "../frame/dom.js";
import { formatActor, formatLocal, plural, shorten } from "../frame/format.js";
import { createForm, renderError, renderField, showResult } from "../frame/forms.js";
import { hasRight, openDialog } from "../frame/frame.js";
import { renderChoice, renderWarnings } from "./echoes.js";
import { RETIRED } from "./labels.js";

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

const renderUser = (user) => h("span.chip", userText(user));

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
    renderSection(
      `${title}: ${answers.length}`,
      answers.map((answer) =>
        renderChoice(answer, [userText(shorten(answer.text, 240)), " ", renderUser(answer.user)], chosen, showCount),
      ),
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
    Object.entries(ACTIONS).map(([action, title]) =>
      renderItems(
        title,
        plan.changes.filter((change) => change.action === action && !change.echo),
      ),
    ),
    renderChoices("Answers that repeat it, to withdraw", echoes),
    plan.answers.some(({ echo }) => echo) && h("label", keepAnswers, " Keep the answers that repeat it"),
    renderChoices("Answers that may repeat it, and stay unless ticked", possible),
    renderLeftovers({ ...plan, answers: plan.answers.filter((answer) => !answer.possible) }, possible.length > 0),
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
        renderLeftovers(done),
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

function renderLeftovers({ changes, conflicts, answers }, hasPossible = false) {
  const echoes = new Set(changes.filter(({ echo }) => echo).map(({ id }) => id));
  const others = answers.filter(({ id }) => !echoes.has(id));
  return [
    renderItems("Conflicts, which stay as they are", conflicts),
    renderSection(
      `${echoes.size || hasPossible ? "Other answers" : "Answers"} that were given any of this: ${others.length}`,
      others.map((answer) => renderQuote(answer)),
    ),
  ];
}

function renderItems(title, items) {
  return renderSection(
    `${title}: ${items.length}`,
    items.map(({ text, before, user, reason, action, retired }) =>
      h(
        "li.hit",
        before ? renderDiff(before, text) : userText(text),
        " ",
        renderUser(user),
        " ",
        reason && h("span.chip.then", CONFLICTS[reason]),
        action === "update" && retired && h("span.chip.then", `not current: ${RETIRED[retired]}`),
      ),
    ),
  );
}
