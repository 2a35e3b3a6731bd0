/* Parts of dialogs and forms. A request that fails leaves the input as it is, with the reason beside it. */

import { parseJson } from "./api.js";
import { renderClose } from "./dialog.js";
import { $, fill, h, keepPlace, showToast, userText } from "./dom.js";
import { dropQuery, route, saveRoute } from "./frame.js";
import { createRestarter, unlessAborted } from "./scope.js";

export const renderError = (error) => h("p.note.bad", { role: "alert" }, userText(error.message));
export const renderField = (label, control) => h("label.field", h("span", label), control);

export const createConditionField = (placeholder) => h("input", { type: "text", autocomplete: "off", spellcheck: "false", placeholder });

/** Return the condition in a field, or undefined if the field is empty. */
export function readCondition(field) {
  const condition = field.value.trim() ? parseJson(field.value) : undefined;
  if (condition === null) throw new Error(`The condition must be JSON, such as ${field.placeholder}.`);
  return condition;
}

/** Create a dialog's form. Its `button` is disabled while `submit` runs. */
export function createForm(content, button, submit) {
  const problem = h("div", { hidden: true });
  async function onsubmit(event) {
    event.preventDefault();
    const focused = document.activeElement;
    button.disabled = problem.hidden = true;
    try {
      await submit();
    } catch (error) {
      fill(problem, renderError(error));
      problem.hidden = false;
    }
    button.disabled = false;
    if (focused === button && button.isConnected && document.activeElement === document.body) button.focus();
  }
  return h("form.card", { onsubmit }, content, problem, h("div.end", renderClose("Cancel"), button));
}

const loaders = new WeakMap();

/** Return an element that shows what `load` returns, or why it has failed. */
export function renderLater(load) {
  const area = h("div.later-content", h("p.quiet.loading", { role: "status" }, "Loading…"));
  const restart = createRestarter();
  const reload = () =>
    unlessAborted(load(), restart()).then(
      (content) => keepPlace(area, () => fill(area, content)),
      (error) => fill(area, renderError(error)),
    );
  loaders.set(area, reload);
  reload();
  return area;
}

/** Load the details in the pane again, but leave its fields as they are. */
export function reloadPane() {
  for (const area of $("pane").querySelectorAll(".later-content")) loaders.get(area)();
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

/** Remove the search from the address and from its field, and show the screen without it. */
export function clearSearch() {
  dropQuery();
  const field = $("search");
  if (!field?.value) return;
  field.value = field.defaultValue = "";
  field.dispatchEvent(new Event("input"));
}

/** Create a button that loads another page and then redraws the list. After an error, the button can be used again. */
export function createMoreButton(label, load, redraw = () => {}) {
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
