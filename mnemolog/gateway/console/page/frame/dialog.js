/* The console's only dialog. It owns its requests, so that they outlast a reload of the screen behind it. */

import { fill, h, showToast } from "./dom.js";
import { watchSources } from "./feed.js";
import { hooks } from "./frame.js";

export const closeDialog = () => document.querySelector("dialog")?.end();

/** Open a dialog in place of any other. Its `signal` is aborted when it closes. */
export function openDialog(name, content) {
  closeDialog();
  const controller = new AbortController();
  function end() {
    dialog.close();
    dialog.remove();
    controller.abort();
  }
  // A key that is held down would otherwise press each button that gets the focus.
  const onkeydown = (event) => event.repeat && event.key === "Enter" && event.target.type !== "textarea" && event.preventDefault();
  const dialog = h("dialog", { "aria-label": name, onclose: end, onkeydown }, content);
  Object.assign(dialog, { signal: controller.signal, end });
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

export const renderClose = (label) => h("button", { type: "button", onclick: closeDialog }, label);

/** Show a step of a dialog. The focus goes to its title, where a stray key does nothing. */
export function showCard(dialog, title, content, ...buttons) {
  const heading = h("h2", { tabindex: -1 }, title);
  fill(dialog, h("div.card", heading, content, h("div.end", buttons)));
  heading.focus();
}

/** Show the result of a dialog. The screen is loaded again when that is closed. */
export function showResult(dialog, title, summary, ...content) {
  if (!dialog.open) {
    showToast(`${title}: ${summary}`);
    return;
  }
  showCard(dialog, title, [h("p", { role: "status" }, summary), content], renderClose("Done"));
  dialog.signal.addEventListener("abort", hooks.show);
}

/** Remove the details from the result that is shown, once any item that `listSources` finds has been erased. */
export function watchResult(dialog, user, listSources) {
  if (!dialog.open) return;
  const summary = dialog.querySelector(".card > [role=status]");
  function dropDetails() {
    if (!summary.isConnected) return;
    // The title, the summary and the buttons quote nothing.
    for (const part of summary.parentNode.querySelectorAll(":scope > :not(h2, [role=status], .goes, .end)")) part.remove();
    summary.after(h("p.note.then", { role: "alert" }, "Some of this has since been erased or changed, so the details are no longer shown."));
  }
  watchSources(async () => (summary.isConnected ? listSources(dialog.signal) : []), dropDetails, dialog.signal, user);
}

addEventListener("hashchange", closeDialog);

/* A double click counts once, because its second click lands on whatever the first has put under the pointer. */
let firstTarget = null;
function ignoreRepeat(event) {
  if (event.detail < 2 || event.target.closest?.("[data-repeats]")) return;
  event.preventDefault();
  event.stopPropagation();
}
addEventListener("click", ignoreRepeat, { capture: true });
addEventListener(
  "mousedown",
  (event) => {
    if (event.detail < 2) firstTarget = event.target;
    else if (event.target !== firstTarget) ignoreRepeat(event); // It would move the focus.
  },
  { capture: true },
);
