/* While a person is shown: offer to load changes, and remove the data if the person is erased. */

import { ApiError, request } from "../frame/api.js";
import { $, h, userText } from "../frame/dom.js";
import { followLog } from "../frame/feed.js";
import { plural } from "../frame/format.js";
import { hasRight, hooks, makeLink, showPane } from "../frame/frame.js";
import { fetchPerson } from "./owner.js";

const DEBOUNCE = 200;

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

/** Return the place in the log where `watchOwner` begins. Call this before reading the data to show. */
export const fetchLogCursor = async () =>
  hasRight("auditor") ? (await request("audit/changes", { query: { limit: 1 } })).latest : null;

/** Watch an owner from a place in the log until the screen is closed; return the element that shows changes. */
export function watchOwner(owner, from) {
  const note = h("span", { role: "status" });
  let count = 0,
    timer;
  async function checkPerson() {
    try {
      await fetchPerson(owner.user);
    } catch (error) {
      if (error instanceof ApiError && error.status === 404 && note.isConnected) showUnknownPerson(owner.user);
      return;
    }
    if (note.isConnected) countChanges(1);
  }
  function countChanges(more) {
    count += more;
    note.replaceChildren(
      h("button.little.main", { onclick: () => hooks.show() }, `Show ${plural(count, "new change")}`),
    );
  }
  if (from !== null)
    followLog(from, { find: owner.user.trim().slice(0, 200) }, (entries) => {
      const mine = entries.filter((entry) => entry.invokerID === owner.user && entry.agentID === owner.agent).length;
      if (mine) countChanges(mine);
      const streams = new Set(owner.entries.map((entry) => entry.stream));
      if (entries.some((entry) => entry.took && streams.has(entry.stream))) {
        clearTimeout(timer);
        timer = setTimeout(checkPerson, DEBOUNCE);
      }
    });
  return note;
}
