/* The parts of an erasure dialog that have no plan to refresh, but quote data: its form and its result. */

import { ignoreMissing } from "../frame/api.js";
import { watchResult } from "../frame/dialog.js";
import { h } from "../frame/dom.js";
import { watchSources } from "../frame/feed.js";
import { wait } from "../frame/scope.js";
import { listAll, requestPlan } from "./choices.js";

const TYPING_PAUSE = 400;

/** Watch the items that a result lists. `fetchMatches`, if it is given, finds all of the listed events in one request. */
export function watchListed(dialog, user, fetchMatches = null) {
  const listed = [...dialog.querySelectorAll("[data-id]")].map(({ dataset }) => dataset.id);
  if (!listed.length) return;
  const isEvent = (id) => id.includes("/");
  const events = listed.filter(isEvent);
  watchResult(dialog, user, async (signal) => {
    const find = (selection) => requestPlan({ user, ...selection }, signal).catch(ignoreMissing);
    const plans = await Promise.all([
      find({ ids: listed.filter((id) => !isEvent(id)) }),
      ...(fetchMatches && events.length ? [fetchMatches(signal)] : events.map((about) => find({ about }))),
    ]);
    const found = new Set(plans.filter(Boolean).flatMap(listAll).map(({ id }) => id));
    return listed.filter((id) => found.has(id));
  });
}

/** Clear a form once all that it matched has been erased. `readSelection` throws while the form is incomplete. */
export function watchMatches(dialog, user, form, readSelection) {
  const note = h("p.note.then", { role: "alert" }, "What you had typed has since been erased, so it was cleared.");
  let edits = 0;
  async function listMatches() {
    const before = edits;
    await wait(TYPING_PAUSE, dialog.signal);
    if (!edits || edits !== before || !form.isConnected) return [];
    const { items } = await requestPlan(readSelection(), dialog.signal);
    return items.length ? ["any match"] : [];
  }
  function clear() {
    for (const field of form.querySelectorAll("input")) field.value = "";
    form.lastChild.before(note);
  }
  const restart = watchSources(listMatches, clear, dialog.signal, user);
  form.addEventListener("input", () => {
    edits += 1;
    note.remove();
    restart();
  });
}
