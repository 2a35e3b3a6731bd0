/* Fold the many entries of one undo or one erasure into a row, so that they do not push other activity off the screen. */

import { h, renderProperties, userText } from "../frame/dom.js";
import { describeCounts, formatActor, formatTime, plural } from "../frame/format.js";
import { showPane } from "../frame/frame.js";
import { describeAction, renderReversal, renderTypes } from "./facts.js";
import { identifyEntry } from "./rows.js";

const ERASER = "worker/eraser";
const FEWEST_ERASURE_STEPS = 3;
/** The longest pauses within a run, in ms. The eraser and an undo wait for other writes, whereas a request's entries are close. */
const LONG_PAUSE = 10_000;
const REQUEST_PAUSE = 1_000;
const PLURALS = { memory: "memories", message: "messages", event: "events" };

/** Return a function that gives an entry's `undo`, its run's `name` and the run's longest `pause`; null if it has no run. */
function createClassifier(entries) {
  // An undo's command has other effects too, such as marking a message to be learned again.
  const undos = new Map(entries.filter(({ undo }) => undo).map(({ command, undo }) => [command, undo]));
  const erasedSpaces = new Set(entries.filter(({ meaning }) => meaning?.item === "space").map(({ slot }) => slot));
  return ({ what, actor, meaning, command, stream, slot }) => {
    const undo = undos.get(command);
    if (undo) return { name: undo.id, undo, pause: LONG_PAUSE };
    const isStep = ["erased", "deleted"].includes(meaning?.action) && !["person", "owner"].includes(meaning.item);
    if (!isStep && what !== "erased-fact") return null;
    // An erasure names no user, but a slot holds one user's data with an agent, or one space. A space may have the
    // sessions of many users, so these only belong together if the whole space is erased.
    const scope = stream.includes("/session/") && !erasedSpaces.has(slot) ? stream : slot;
    return { name: `${isStep} ${meaning?.action} ${actor} ${scope}`, pause: actor && actor !== ERASER ? REQUEST_PAUSE : LONG_PAUSE };
  };
}

/** Return whether an entry is so much older than a run that it comes after the run's longest pause. */
const isBeyond = (run, entry) => Date.parse(run.entries.at(-1).time) - Date.parse(entry.time) > run.pause;

/**
 * Return the rows for entries that are newest first. A run becomes one row at the place of its newest entry, even if
 * other activity lies in between, and has its entries in `folded`. Entries whose identity is in `unfolded` stay apart.
 *
 * If the log `hasOlder` entries, a row `isPartial` until enough of them are loaded to know that its run is complete.
 */
export function foldRuns(entries, unfolded, hasOlder) {
  const classify = createClassifier(entries);
  const runs = new Map();
  const runOfEntry = entries.map((entry) => {
    const kind = unfolded.has(identifyEntry(entry)) ? null : classify(entry);
    if (!kind) return null;
    const previous = runs.get(kind.name);
    if (!previous || (!kind.undo && isBeyond(previous, entry))) runs.set(kind.name, { ...kind, entries: [] });
    runs.get(kind.name).entries.push(entry);
    return runs.get(kind.name);
  });
  return entries.flatMap((entry, index) => {
    const run = runOfEntry[index];
    if (!run || run.entries.length < (run.undo ? 2 : FEWEST_ERASURE_STEPS)) return [entry];
    if (run.entries[0] !== entry) return [];
    // An entry whose item has been deleted since has neither a user nor an actor.
    const [user, ...others] = new Set(run.entries.flatMap(({ invokerID }) => invokerID ?? []));
    const actor = run.entries.find((one) => one.actor)?.actor;
    const isPartial = hasOlder && !isBeyond(run, entries.at(-1));
    return [{ ...entry, actor, invokerID: others.length ? null : user, undo: run.undo, folded: run.entries, isPartial }];
  });
}

export function describeFolded(row) {
  if (!row.undo) return describeAction(row);
  if (row.undo.edit) return "undo, by an edit";
  return row.folded.some(({ undo }) => undo?.isReversal) ? "reversal" : "undo";
}

/** Return what an undo did, such as "2 messages withdrawn, 1 memory retired". */
function describeUndo(entries) {
  const byAction = {};
  for (const { undo } of entries.filter((entry) => entry.undo)) {
    const counts = (byAction[undo.action === "updated" ? "changed back" : undo.action] ??= {});
    counts[PLURALS[undo.item]] = (counts[PLURALS[undo.item]] ?? 0) + 1;
  }
  return Object.entries(byAction)
    .map(([action, counts]) => `${describeCounts(counts)} ${action}`)
    .join(", ");
}

/** Return a folded row's text. It has no counts until they are final. */
export function renderFoldedText({ what, meaning, undo, folded, isPartial }) {
  if (undo) return h("span", renderTypes(folded), isPartial ? "Counting its changes…" : describeUndo(folded));
  if (what === "erased-fact") {
    const content = meaning ? "Deleted content, not yet erased" : "Erased content";
    return h("span.quiet", `${content} (${isPartial ? "counting…" : plural(folded.length, "entry", "entries")})`);
  }
  if (isPartial) return h("span.quiet", `Data ${meaning.action} (counting…)`);
  const counts = {};
  for (const entry of folded)
    for (const [kind, count] of Object.entries(entry.meaning.counts)) counts[kind] = (counts[kind] ?? 0) + count;
  return h("span.quiet", `${describeCounts(counts) || "Data"} ${meaning.action}`);
}

/** Show a folded row's details, with a button that calls `unfold`. */
export function showFolded(row, unfold) {
  const { undo, folded, isPartial, actor, invokerID: user } = row;
  const format = ({ time }) => formatTime(Date.parse(time), "full");
  showPane(
    [
      h("p.full", renderFoldedText(row)),
      renderProperties([
        ["From", !isPartial && format(folded.at(-1))],
        ["Until", format(row)],
        ["By", actor],
        ["User", user && userText(user)],
        ["Undo", undo && h("span.mono", undo.id)],
      ]),
      h(
        "div.tools",
        !isPartial && h("button", { onclick: unfold }, `Show all ${plural(folded.length, "entry", "entries")}`),
        renderReversal(row),
      ),
    ],
    `${undo ? "Undo" : "Entries"} by ${formatActor(actor)}`,
  );
}
