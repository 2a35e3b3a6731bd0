/* Link undos to their reversals. The log has no fact for that, but each change of an undo names its reversal's id. */

const identifyChange = ({ stream, subject }, undo) => `${undo} ${stream} ${subject}`;

/** Set `isReversal` and `reversedAt` in the `undo` of these entries. An undo may be reversed for only some of its items. */
export function linkReversals(entries) {
  const changes = entries.filter(({ undo }) => undo);
  const times = new Map(changes.map((entry) => [identifyChange(entry, entry.undo.id), entry.time]));
  const reversals = new Set(changes.map(({ undo }) => undo.reversal));
  for (const entry of changes) {
    const { undo } = entry;
    // Only a reversal reinstates events, so that one is recognized even before its undo has been loaded.
    undo.isReversal = reversals.has(undo.id) || (undo.item === "event" && undo.action === "reinstated");
    undo.reversedAt = times.get(identifyChange(entry, undo.reversal));
  }
}

/** Return when a row's undo was reversed, and whether that was complete; null if it has not been reversed. */
export function findReversal(row) {
  const times = (row.folded ?? [row]).flatMap(({ undo }) => (undo ? [undo.reversedAt] : []));
  const time = times.find(Boolean);
  return time ? { time, isComplete: times.every(Boolean) } : null;
}

/** Return the words that follow a row's action if it has been reversed. */
export function describeReversal(row) {
  const reversal = findReversal(row);
  return reversal ? `, ${reversal.isComplete ? "" : "partly "}reversed` : "";
}
