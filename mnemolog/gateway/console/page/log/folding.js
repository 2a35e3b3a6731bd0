/* Fold the many entries that one erasure leaves in the log, so that they do not push other activity off the screen. */

import { h, renderProperties } from "../frame/dom.js";
import { describeCounts, formatActor, formatTime, plural } from "../frame/format.js";
import { showPane } from "../frame/frame.js";
import { identifyEntry } from "./rows.js";

const ERASER = "worker/eraser";
const FEWEST_ENTRIES = 3;
/** The longest pauses within a run, in ms. The eraser waits for other writes, whereas a request's entries are close. */
const ERASER_PAUSE = 60_000;
const REQUEST_PAUSE = 1_000;

/** Return the name of the run that an entry may belong to, or null if the entry always has its own row. */
function nameRun({ what, actor, meaning }) {
  if (what === "erased-fact") return meaning?.action ?? what;
  const isStep = ["erased", "deleted"].includes(meaning?.action) && !["person", "owner"].includes(meaning.item);
  return isStep ? `${meaning.action} ${actor}` : null;
}

/**
 * Return the rows for entries that are newest first. A run becomes one row at the place of its newest entry, even if
 * other activity lies in between, and has its entries in `folded`. Entries whose identity is in `unfolded` stay apart.
 */
export function foldErasures(entries, unfolded) {
  const runs = new Map();
  const runOfEntry = entries.map((entry) => {
    const name = nameRun(entry);
    if (name === null || unfolded.has(identifyEntry(entry))) return [entry];
    const previous = runs.get(name)?.at(-1);
    const longestPause = entry.actor && entry.actor !== ERASER ? REQUEST_PAUSE : ERASER_PAUSE;
    if (!previous || Date.parse(previous.time) - Date.parse(entry.time) > longestPause) runs.set(name, []);
    runs.get(name).push(entry);
    return runs.get(name);
  });
  return entries.flatMap((entry, index) => {
    const run = runOfEntry[index];
    if (run.length < FEWEST_ENTRIES) return [entry];
    return run[0] === entry ? [{ ...entry, invokerID: null, folded: run }] : [];
  });
}

export function renderFoldedText({ what, meaning, folded }) {
  const content = meaning ? "Deleted content, not yet erased" : "Erased content";
  if (what === "erased-fact") return h("span.quiet", `${content} (${plural(folded.length, "entry", "entries")})`);
  const counts = {};
  for (const entry of folded)
    for (const [kind, count] of Object.entries(entry.meaning.counts)) counts[kind] = (counts[kind] ?? 0) + count;
  return h("span.quiet", `${describeCounts(counts) || "Data"} ${meaning.action}`);
}

/** Show a folded row's details, with a button that calls `unfold`. */
export function showFolded(row, unfold) {
  const format = ({ time }) => formatTime(Date.parse(time), "full");
  showPane(
    [
      h("p.full", renderFoldedText(row)),
      renderProperties([
        ["From", format(row.folded.at(-1))],
        ["Until", format(row)],
        ["By", row.actor],
      ]),
      h("div.tools", h("button", { onclick: unfold }, `Show all ${plural(row.folded.length, "entry", "entries")}`)),
    ],
    `Entries by ${formatActor(row.actor)}`,
  );
}
