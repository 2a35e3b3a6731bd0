/* The items of an erasure plan, and the user's choices among them. */

import { request } from "../frame/api.js";
import { h, renderSection, userText } from "../frame/dom.js";
import { shorten } from "../frame/format.js";
import { fetchHoldReasons } from "../people/holds.js";
import { renderChoice } from "./echoes.js";

const KINDS = { memory: "Memories", message: "Messages", event: "Events" };
const REASONS = {
  source: "its source",
  learned: "learned beside a message that goes",
  replaced: "an earlier statement",
  title: "in the title",
  name: "in a name or key",
  metadata: "in the metadata",
  system: "in a system message",
  related: "may say the same",
  "earlier-version": "in an earlier version",
};
const SHOWN_ITEMS = 200;
const SHOWN_CHARACTERS = 240;
const LEAD = 80;

const preview = (body, signal) => request("forget/preview", { method: "POST", body, signal });

export async function requestPlan(selection, signal) {
  const plan = await preview(selection, signal);
  return { ...plan, holdReasons: plan.held ? await fetchHoldReasons(plan.user, signal) : [] };
}

export const listAll = ({ items, possible }) => [...items, ...possible];

export function countItems(items) {
  const count = (kind) => items.filter((item) => item.kind === kind).length;
  return { memories: count("memory"), messages: count("message"), events: count("event") };
}

/** Return the beginning of a text, or the passage around the first `match`, which is marked. */
function renderPassage(text, match) {
  const found = match && new RegExp(match.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&"), "iu").exec(text);
  if (!found) return userText(shorten(text, match ? Infinity : SHOWN_CHARACTERS));
  const before = [...text.slice(0, found.index)];
  const lead = before.length > LEAD ? `…${before.slice(-LEAD).join("")}` : before.join("");
  const rest = shorten(text.slice(found.index + found[0].length), SHOWN_CHARACTERS - LEAD);
  return h("bdi", { dir: "auto" }, lead, h("mark", found[0]), rest);
}

const describeItem = ({ text, reason, conversation, kind }, match = null) => [
  renderPassage(text, match),
  " ",
  kind !== "memory" && conversation && h("span.chip", userText(conversation)),
  " ",
  REASONS[reason] && h("span.chip.then", REASONS[reason]),
];

export function renderGroup(title, items) {
  const more = items.length - SHOWN_ITEMS;
  return renderSection(`${title}: ${items.length}`, [
    ...items.slice(0, SHOWN_ITEMS).map((item) => h("li.hit", { "data-id": item.id }, describeItem(item))),
    more > 0 && h("li.hit.quiet", `and ${more.toLocaleString("en")} more`),
  ]);
}

export const renderItems = (items) =>
  Object.entries(KINDS).map(([kind, title]) => renderGroup(title, items.filter((item) => item.kind === kind)));

/** Only memories are taken along or restored, and a plan lists every memory that its messages would take along. */
const hasMemories = (plan) => listAll(plan).some(({ kind }) => kind === "memory");
/** Return whether a choice changes more of the preview than its boxes and its button. */
const hasEffects = (plan) => hasMemories(plan) || listAll(plan).some((item) => item.system_messages);

/**
 * The user's choices among a plan's items. They outlast a new plan. `isDefault` says which items start ticked.
 *
 * The server says what a choice entails: the memories that it takes `along`, and those that are `restored`.
 */
export class Choices {
  #ticks = new Map();
  #boxes = new Map();
  /** The plan in which a box was just ticked. It is reused once, so that a tick does not repeat the search. */
  #tickedPlan = null;

  constructor(fetchPlan, isDefault, match = null) {
    this.fetchPlan = fetchPlan;
    this.isDefault = isDefault;
    this.match = match;
  }

  /** Return the current plan, with the effects of the choices. */
  async load(signal) {
    const reused = this.#tickedPlan;
    this.#tickedPlan = null;
    const plan = { ...(reused ?? (await this.fetchPlan(signal))), along: [], restored: [] };
    if (!hasMemories(plan)) return plan;
    const ids = this.list(plan).flatMap(({ id, kind }) => (kind === "event" ? [] : [id]));
    const { items, restored } = await preview({ user: plan.user, ids }, signal);
    return { ...plan, along: items.filter(({ goes_with }) => goes_with.length > 0), restored };
  }

  /** Return the items that go. An item that only goes with others follows them, and is no choice. */
  list(plan) {
    const all = [...listAll(plan), ...listUnlisted(plan)];
    const certain = new Set(plan.items);
    const isTicked = (item) => this.#ticks.get(item.id) ?? this.isDefault(item, certain.has(item));
    const ids = new Set(all.filter((item) => item.isSubject || (!item.goes_with.length && isTicked(item))).map(({ id }) => id));
    for (let size = -1; size < ids.size; ) {
      size = ids.size;
      for (const { id, goes_with } of [...all, ...plan.along]) if (goes_with.some((other) => ids.has(other))) ids.add(id);
    }
    return all.filter(({ id }) => ids.has(id));
  }

  /** Return the functions that render and set a plan's boxes. */
  bind(plan, { update, replan }) {
    let chosen = new Set(this.list(plan));
    const followers = new Set(plan.along.map(({ id }) => id));
    const tick = (items, isTicked) => {
      for (const { id } of items) this.#ticks.set(id, isTicked);
      chosen = new Set(this.list(plan));
      for (const [item, box] of this.#boxes) box.checked = chosen.has(item);
      this.#tickedPlan = hasEffects(plan) ? plan : null;
      if (this.#tickedPlan) replan();
      else update();
    };
    const renderBox = (item) => {
      const isForced = followers.has(item.id) && !item.goes_with.length;
      const content = [describeItem(item, this.match), isForced && [" ", h("span.chip.then", "goes with another ticked item")]];
      const line = renderChoice(item, content, chosen.has(item), (isTicked) => tick([item], isTicked));
      this.#boxes.set(item, Object.assign(line.querySelector("input"), { disabled: isForced || item.goes_with.length > 0 }));
      return line;
    };
    const renderBoxes = (title, group) => renderSection(`${title}: ${group.length}`, group.map(renderBox));
    const renderByKind = (group, titles = KINDS) =>
      Object.entries(titles).map(([kind, title]) => renderBoxes(title, group.filter((item) => item.kind === kind)));
    this.#boxes.clear();
    return { renderBoxes, renderByKind, tick };
  }
}

/** Return the memories that the choices take along, although the plan did not list them. */
export function listUnlisted(plan) {
  const listed = new Set(listAll(plan).map(({ id }) => id));
  return plan.along.filter(({ id }) => !listed.has(id));
}
