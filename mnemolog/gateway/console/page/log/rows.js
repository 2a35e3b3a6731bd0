/* The loaded entries of the log. Each fact is there once, and what is erased is removed without loading anything again. */

import { isRemoval } from "../frame/feed.js";

export const identifyEntry = ({ stream, version }) => `${stream}@${version}`;
const identifyItem = ({ stream, subject }) => `${stream} ${subject}`;

/** Return an entry as the server shows it once its item has been soft-deleted. */
function hide({ stream, version, slot, subject, position, time, command }, item) {
  const meaning = { action: "hidden", item };
  return { stream, version, slot, subject, position, time, command, what: "erased-fact", actor: null, changes: [], meaning };
}

/** `shown` has the entries in the table, and `fresh` the new ones that wait above it. Both are newest first. */
export class Rows {
  shown = [];
  fresh = [];
  #known = new Set();
  /** The last erasure or deletion of each item. A page of older entries may have been read before it. */
  #removals = new Map();
  /** The deletion of a session also hides its events. */
  #deletedSessions = new Map();

  constructor(isWanted) {
    this.isWanted = isWanted;
  }

  addOlder(entries) {
    this.shown = [...this.shown, ...this.#applyRemovals(this.#selectNew(entries))];
  }

  /** Add entries from the feed, which are oldest first. */
  addLive(entries) {
    this.fresh = [...this.#selectNew(entries).reverse(), ...this.fresh];
    const removals = entries.filter(isRemoval);
    if (!removals.length) return;
    for (const entry of removals) this.#removals.set(identifyItem(entry), entry);
    for (const entry of removals) if (entry.what === "session-deleted") this.#deletedSessions.set(entry.stream, entry);
    this.fresh = this.#applyRemovals(this.fresh);
    this.shown = this.#applyRemovals(this.shown);
  }

  showFresh() {
    this.shown = [...this.fresh, ...this.shown];
    this.fresh = [];
  }

  #selectNew(entries) {
    return entries.filter((entry) => {
      const key = identifyEntry(entry);
      return this.isWanted(entry) && !this.#known.has(key) && this.#known.add(key);
    });
  }

  #applyRemovals(entries) {
    return entries.flatMap((entry) => {
      const removal = this.#removals.get(identifyItem(entry)) ?? this.#deletedSessions.get(entry.stream);
      if (!removal || entry.took || entry.version >= removal.version) return [entry];
      if (removal.took) return [];
      return [entry.meaning?.action === "hidden" ? entry : hide(entry, removal.meaning.item)];
    });
  }
}
