/*
 * The search on a person's page. The server may record a search's text, so a page that refreshes itself never sends it
 * again: that would store a secret that has just been erased. It checks the hits that it has instead.
 */

import { ignoreMissing, request } from "../frame/api.js";
import { route } from "../frame/frame.js";

export const listWords = (text) => text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];

/** Return whether a word of `query` is only in those `hits` that are gone. `present` says for each hit whether it still exists. */
export function quotesErasedText(query, hits, present) {
  const isInHits = (word, exists) => hits.some(({ text }, n) => Boolean(present[n]) === exists && text.toLowerCase().includes(word));
  return listWords(query).some((word) => isInHits(word, false) && !isInHits(word, true));
}

/** Search an owner's "memories" or "messages", unless this is the same search as the last one. */
export function searchOwner(owner, kind, options) {
  const body = { user: owner.user, agent: owner.agent, query: route.q, ...options };
  const key = JSON.stringify([kind, body]);
  if (owner.search?.key !== key) owner.search = { key, kind, found: request(`${kind}/search`, { method: "POST", body }) };
  return owner.search.found;
}

/**
 * Update the hits of the last search to match `current`, which is the owner's new state. Return whether the search
 * quotes erased text.
 */
export async function confirmHits({ search }, current) {
  const found = route.q && (await search?.found.catch(() => null));
  if (!found) return false;
  const memories = new Map([...current.memories, ...current.retired].map((memory) => [memory.id, memory]));
  const readPresent = ({ id }) => (search.kind === "memories" ? memories.get(id) : request(`messages/${id}`).catch(ignoreMissing));
  const hits = found.items;
  const present = await Promise.all(hits.map(readPresent));

  // A search of the past keeps its old texts, but not erased ones.
  const update = (hit, now) => (route.at !== null ? [hit] : now.retired || now.withdrawn ? [] : [{ ...hit, ...now }]);
  found.items = hits.flatMap((hit, n) => (present[n] ? update(hit, present[n]) : []));
  return quotesErasedText(route.q, hits, present);
}
