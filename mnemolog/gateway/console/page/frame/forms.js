/* Parts of dialogs and forms. A request that fails leaves the input as it is, with the reason beside it. */

import { $, fill, h, showToast, userText } from "./dom.js";
import { hooks, route, saveRoute } from "./frame.js";

export const renderError = (error) => h("p.note.bad", { role: "alert" }, userText(error.message));
export const renderField = (label, control) => h("label.field", h("span", label), control);
export const renderClose = (label) =>
  h("button", { type: "button", onclick: (event) => event.target.closest("dialog").close() }, label);

/** Create a dialog's form. Its `button` is disabled while `submit` runs. */
export function createForm(content, button, submit) {
  const problem = h("div", { hidden: true });
  async function onsubmit(event) {
    event.preventDefault();
    button.disabled = problem.hidden = true;
    try {
      await submit();
    } catch (error) {
      fill(problem, renderError(error));
      problem.hidden = false;
    }
    button.disabled = false;
  }
  return h("form.card", { onsubmit }, content, problem, h("div.end", renderClose("Cancel"), button));
}

/** Show the result of a dialog. The screen is loaded again when that is closed. */
export function showResult(dialog, title, ...content) {
  if (!dialog.open) {
    hooks.show();
    return;
  }
  const done = renderClose("Done");
  fill(dialog, h("div.card", h("h2", title), content, h("div.end", done)));
  dialog.addEventListener("close", hooks.show);
  done.focus({ preventScroll: true });
}

/** Return an element that shows what `load` returns, or why it has failed. */
export function renderLater(load) {
  const area = h("div.later-content", h("p.quiet.loading", { role: "status" }, "Loading…"));
  load().then(
    (content) => fill(area, content),
    (error) => fill(area, renderError(error)),
  );
  return area;
}

/** Create a search field for the query in the address. */
export function createSearch(label, onSearch) {
  const field = h("input.wide", {
    type: "search",
    id: "search",
    value: route.q,
    placeholder: label,
    "aria-label": label,
    oninput: (event) => field.value || onsubmit(event),
  });
  function onsubmit(event) {
    event.preventDefault();
    route.q = field.value.trim();
    saveRoute();
    onSearch();
  }
  return h("form.tools", { role: "search", onsubmit }, field, h("button", "Search"));
}

/** Create a button that loads another page and then redraws the list. After an error, the button can be used again. */
export function createMoreButton(label, load, redraw) {
  const button = h("button.little", { "data-more": true, onclick }, label);
  async function onclick() {
    button.disabled = true;
    try {
      await load();
    } catch (error) {
      showToast(error.message);
      button.disabled = false;
      return;
    }
    if (!button.isConnected) return;
    redraw();
    // Redrawing has replaced the button, so the keyboard focus moves to its successor.
    ($("main").querySelector("[data-more]") ?? $("main")).focus({ preventScroll: true });
  }
  return button;
}
