/*
 * The confirmation of every destructive action. It applies only the plan that it shows:
 *
 * 1. The button is not part of a form, and never gets the focus by itself, so a stray Enter does nothing.
 * 2. The button is disabled for a moment whenever a plan appears, so a click that was meant for something else does nothing.
 * 3. The plan is loaded again just before it is applied. If it has changed, it is shown instead.
 */

import { isTransient } from "./api.js";
import { renderClose, showCard } from "./dialog.js";
import { fill, h, keepPlace, userText } from "./dom.js";
import { watchChanges } from "./feed.js";
import { clearSearch, renderError } from "./forms.js";
import { createRestarter, wait } from "./scope.js";

const ARMING_PAUSE = 600;
const RETRY_PAUSE = 700;
const PRESS_PAUSE = 50;
/** An action that `coversAll` may go ahead after this many changes in a row. Otherwise a busy writer could prevent it. */
const MOST_CHANGES = 2;
const CHANGED = "The data has changed since the preview, so nothing was applied. This is the new plan.";
const REFRESHED = "The data has changed since the preview. This is the new plan.";
const STOPPED = "The data has changed since the preview, so the server has stopped. This is the new plan.";
const KEEPS_CHANGING = " The data keeps changing, so your next confirmation goes ahead even if it changes again.";

/** Leave out the code that a warning suggests to programmers: an option in parentheses, or a call at the end. */
const dropCode = (warning) => warning.replace(/ \(`\w+=`\)/, "").replace(/ with (?:memory\.session\(|PATCH \/).*$/s, " from a program");

export const renderWarnings = (warnings = []) =>
  warnings.map((warning) => h("p.note.then", { role: "alert" }, "Note: ", userText(dropCode(warning))));

/**
 * Show an action's plan in a dialog, and apply it once it is confirmed. An action has:
 *
 * - `title`, and `isFinal` if it cannot be undone;
 * - `load(signal)`, which returns the current plan. The plan's `warnings` are shown first;
 * - `render(plan, controls)`. A choice calls `controls.replan` if the plan depends on it, or else `controls.update`;
 * - `label(plan)` and `isReady(plan)`, for the button, which is hidden if it has no label;
 * - `identify(plan)`, optionally, which returns the part of a plan that must not change;
 * - `apply(plan)`, which also shows the result;
 * - `coversAll`, if it erases everything about its subject, whatever the plan lists;
 * - `recover(plan, current)`, optionally, for when the response to `apply` was lost. If the current plan, which is null
 *   if its subject is gone, shows that the action was carried out, it shows the result and returns true;
 * - `isTyped`, if the user confirms by typing, so that the first plan needs no pause.
 */
export function confirmPlan(dialog, action, firstPlan = null) {
  const { title, isFinal, identify = (plan) => plan } = action;
  const button = h(`button.main${isFinal ? ".danger" : ""}`, { type: "button", disabled: true, onclick: confirm });
  const area = h("fieldset.plan", h("p.quiet.loading", { role: "status" }, "Loading…"));
  const status = h("div", { role: "status" });
  const restart = createRestarter(dialog.signal);
  const isSame = (left, right) => JSON.stringify(identify(left)) === JSON.stringify(identify(right));
  let plan = null;
  let isArmed = false;
  let changeCount = 0;
  /** The signal of the current step, which is aborted when the next one begins. */
  let step = null;
  const goesAhead = () => Boolean(action.coversAll) && changeCount >= MOST_CHANGES && action.isReady(plan);

  function update() {
    button.textContent = plan ? action.label(plan) : "";
    button.hidden = !button.textContent;
    button.disabled = !(plan && isArmed && action.isReady(plan));
  }

  /** Disable the button, and end any earlier step. Return the signal for the next one. */
  function disarm() {
    isArmed = false;
    update();
    step = restart();
    return step;
  }

  async function show(next, signal, notice = null) {
    // A box that is replaced while the mouse button is down gets no click.
    while (area.matches(":active")) await wait(PRESS_PAUSE, signal);
    plan = next;
    area.disabled = false;
    const final = isFinal && h("p.quiet.small", "This cannot be undone.");
    keepPlace(area, () => fill(area, renderWarnings(plan.warnings), action.render(plan, { replan, update, confirm }), final));
    if (!notice) changeCount = 0;
    fill(status, notice && h("p.note.then", { role: "alert" }, notice, goesAhead() && KEEPS_CHANGING));
    update();
    if (notice || !action.isTyped) await wait(ARMING_PAUSE, signal);
    isArmed = true;
    update();
  }

  function showFailure(error) {
    const hadPlan = Boolean(plan);
    area.disabled = false;
    if (error.status === 404 || !plan) {
      plan = null;
      fill(area);
    }
    const retry = error.status !== 404 && h("button.little", { onclick: () => replan() }, "Preview again");
    const isGone = error.status === 404 && hadPlan;
    fill(status, h("div.goes", renderError(isGone ? new Error("This has been erased meanwhile.") : error), h("div", retry)));
    update();
  }

  async function replan(notice = null) {
    const signal = disarm();
    try {
      await show(await action.load(signal), signal, notice);
    } catch (error) {
      showFailure(error);
    }
  }

  async function confirm() {
    if (button.disabled) return;
    const signal = disarm();
    area.disabled = true;
    dialog.querySelector("h2").focus({ preventScroll: true });
    for (let isSent = false; ; await wait(RETRY_PAUSE, signal)) {
      try {
        const current = await action.load(signal).catch((error) => {
          if (isSent && error.status === 404) return null;
          throw error;
        });
        if (isSent && action.recover?.(plan, current)) return;
        if (current && !isSame(plan, current) && !goesAhead()) {
          changeCount += 1;
          const notice = isSent ? "The response was lost, and this is what remains to be done." : CHANGED;
          await show(current, signal, notice);
          return;
        }
        // The search may quote what is erased, and the page would record it again when it reloads.
        if (isFinal) clearSearch();
        isSent = true;
        await action.apply(plan);
        return;
      } catch (error) {
        if (!isTransient(error)) {
          if (error.reason === "version-mismatch") replan(STOPPED);
          else showFailure(error);
          return;
        }
        fill(status, h("p", h("span.wait.inline"), userText(error.message), " Trying again."));
      }
    }
  }

  /** Show what somebody else has changed. Return false if the user's own step was in the way, so that this is repeated. */
  async function refresh() {
    if (!area.isConnected) return true;
    if (!plan || area.disabled) return false;
    const before = step;
    const current = await action.load(dialog.signal).catch((error) => {
      if (isTransient(error)) throw error;
      return null;
    });
    if (step !== before || area.matches(":active")) return false;
    if (!current) replan(REFRESHED);
    else if (!isSame(plan, current)) show(current, disarm(), REFRESHED);
    return true;
  }

  showCard(dialog, title, [area, status], renderClose("Cancel"), button);
  watchChanges(refresh, dialog.signal, () => plan?.user);
  if (firstPlan) show(firstPlan, disarm());
  else replan();
}
