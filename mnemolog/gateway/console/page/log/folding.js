/* Fold the many entries that one erasure leaves in the log, so that they do not push other activity off the screen. */

import { h, renderProperties } from "../frame/dom.js";
import { formatActor, formatTime, plural } from "../frame/format.js";
import { showPane } from "../frame/frame.js";

const ERASER = "worker/eraser";
const FEWEST_ENTRIES = 3;
/** The longest pauses within a run, in ms. The eraser waits for other writes, whereas a request's entries are close. */
const ERASER_PAUSE = 60_000;
const REQUEST_PAUSE = 1_000;

/** Return the name of the run that an entry may belong to, or null if the entry always has its own row. */
function nameRun({ what, actor, took, expired }) {
  if (what === "erased-fact") return what;
  return !expired && (took || what.endsWith("-deleted")) ? `${took ? "erased" : "deleted"} ${actor}` : null;
}

export const identifyEntry = ({ stream, version, subject }) => `${stream}@${version} ${subject}`;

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

export function renderFoldedText({ what, took, folded }) {
  if (what === "erased-fact") return h("span.quiet", `Erased content (${plural(folded.length, "entry", "entries")})`);
  const streams = new Set(folded.map(({ stream }) => stream));
  const counts = new Map();
  for (const stream of streams) {
    const kind = stream.split("/").at(-2).replace("group", "conversation");
    counts.set(kind, (counts.get(kind) ?? 0) + 1);
  }
  const kinds = [...counts].map(([kind, count]) => plural(count, kind, kind === "memory" ? "memories" : undefined));
  const records = folded.reduce((sum, entry) => sum + (entry.took ?? 0), 0);
  const total = took ? `${plural(records, "record")} erased` : plural(folded.length, "deletion");
  return h("span.quiet", `${total} (${kinds.join(", ")})`);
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
