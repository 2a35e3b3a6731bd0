/* While a person is shown: offer to load additions, and show every other change at once. */

import { ignoreMissing } from "../frame/api.js";
import { $, fill, h, userText } from "../frame/dom.js";
import { fetchVersion, isRemoval, watchErasures } from "../frame/feed.js";
import { plural } from "../frame/format.js";
import { dropQuery, hooks, makeLink, replacePath, route, showPane } from "../frame/frame.js";
import { fetchPerson } from "./owner.js";

/** These changes leave what is shown true. Loading them unasked would move the rows under the pointer. */
const ADDITIONS = ["memory-added", "message-added", "message-read"];

/** Show that there is no data about a person, until there is. A name that was shown before has been erased, so it is dropped. */
export function showUnknownPerson(requested) {
  const name = route.wasShown ? null : requested;
  if (name) dropQuery();
  else replacePath(["person"]);
  showPane(null);
  $("main").replaceChildren(
    h("div.head", h("h1", name ? userText(name) : "Unknown user")),
    h(
      "div.empty",
      { role: "status" },
      h("p", "Nothing is stored about this user."),
      h(
        "p.small",
        "Either nothing ever was, or it has been erased. The log does not keep the name of somebody who was erased, so it cannot tell which.",
      ),
      h("a.button", { href: makeLink(["people"], { at: null }) }, "All users"),
    ),
  );
  if (name) watchErasures(null, hooks.show, { hasChanged: () => fetchPerson(name).catch(ignoreMissing) });
}

const toId = (stream) => stream.split("/").at(-1);
/** The pane may quote other owners, such as a shared memory. Each quotation links to its source. */
const isInPane = ({ subject }) => [...$("pane").querySelectorAll("a")].some(({ hash }) => hash.includes(`id=${toId(subject)}`));

/** Watch an owner from a place in the log, and call `reload` after a change. Return the element that shows additions. */
export function watchOwner(owner, cursor, reload) {
  const note = h("span", { role: "status" });
  const changedIds = new Set();
  let count = 0;

  function isAffected(entries) {
    const own = entries.filter(({ invokerID }) => invokerID === owner.user);
    for (const { stream } of own) changedIds.add(toId(stream));
    const isOfOtherAgent = ({ agentID }) => agentID !== owner.agent && owner.person.agents.some(({ agent }) => agent === agentID);
    const shown = own.filter((entry) => !isOfOtherAgent(entry));
    if (shown.some(({ what, agentID }) => what === "person-held" || (agentID === owner.agent && !ADDITIONS.includes(what)))) return true;
    count += shown.length;
    if (count) fill(note, h("button.little.main", { onclick: () => hooks.show() }, `Show ${plural(count, "new change")}`));

    const removals = entries.filter(isRemoval);
    if (!removals.length) return false;
    if (!owner.hasHistory) return true; // Only the history has the ids of conversations.
    const { sessions, spaces } = owner.person;
    const ids = new Set([
      ...sessions.flatMap(({ id, space }) => [id, space]),
      ...spaces.map(({ id }) => id),
      ...owner.entries.map(({ stream }) => toId(stream)),
      ...changedIds,
    ]);
    // An erasure names no user, and the end of a user's erasure or hold has an id of its own.
    return removals.some((entry) => ids.has(toId(entry.stream)) || entry.stream.includes("/person/") || isInPane(entry));
  }

  async function reloadAll() {
    const counted = count;
    await reload();
    count -= counted;
    if (!count) fill(note);
  }
  const hasChanged = cursor === null && (async () => (await fetchVersion(owner.user)) !== owner.version);
  watchErasures(cursor, reloadAll, { query: { find: owner.user.trim().slice(0, 200) }, isAffected, hasChanged });
  return note;
}
