/* While a person is shown: offer to load changes, and remove whatever is erased. */

import { $, fill, h, userText } from "../frame/dom.js";
import { watchErasures } from "../frame/feed.js";
import { plural } from "../frame/format.js";
import { hooks, makeLink, showPane } from "../frame/frame.js";
import { fetchPerson } from "./owner.js";

/** Show that there is no data about a person. */
export function showUnknownPerson(name) {
  showPane(null);
  $("main").replaceChildren(
    h("div.head", h("h1", userText(name))),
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
}

const toId = (stream) => stream.split("/").at(-1);
const summarize = ({ agents, spaces }) => JSON.stringify([agents, spaces]);

/** Watch an owner from a place in the log, and call `reload` after an erasure. Return the element that shows changes. */
export function watchOwner(owner, cursor, reload) {
  const note = h("span", { role: "status" });
  const changedIds = new Set();
  let count = 0;

  function isAffected(entries) {
    const own = entries.filter(({ invokerID }) => invokerID === owner.user);
    for (const { stream } of own) changedIds.add(toId(stream));
    count += own.filter(({ agentID }) => agentID === owner.agent).length;
    if (count) fill(note, h("button.little.main", { onclick: () => hooks.show() }, `Show ${plural(count, "new change")}`));

    const erasures = entries.filter(({ took }) => took);
    if (!erasures.length) return false;
    if (!owner.hasHistory) return true; // Only the history has the ids of conversations.
    const { sessions, spaces } = owner.person;
    const ids = new Set([...[...sessions, ...spaces].map(({ id }) => id), ...owner.entries.map(({ stream }) => toId(stream))]);
    // An erasure names no user, and the end of a user's erasure or hold has an id of its own.
    return erasures.some(({ stream }) => ids.has(toId(stream)) || changedIds.has(toId(stream)) || stream.includes("/person/"));
  }

  async function reloadAll() {
    const counted = count;
    await reload();
    count -= counted;
    if (!count) fill(note);
  }
  const hasChanged = async () => summarize(await fetchPerson(owner.user)) !== summarize(owner.person);
  watchErasures(cursor, reloadAll, { query: { find: owner.user.trim().slice(0, 200) }, isAffected, hasChanged });
  return note;
}
