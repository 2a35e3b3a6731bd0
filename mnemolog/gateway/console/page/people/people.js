/* All people about whom there is data, last changed first; if there are none, a form for a first memory. */

import { readPages, request } from "../frame/api.js";
import { $, h, renderTime, userText } from "../frame/dom.js";
import { fetchLogCursor, fetchVersion, watchErasures } from "../frame/feed.js";
import { normalizeName, plural } from "../frame/format.js";
import { dropQuery, hasRight, mayAdd, navigate, route, saveRoute, session } from "../frame/frame.js";
import { createTable } from "../frame/table.js";
import { addMemory } from "../memories/edit.js";

/** The sizes of the log's pages that are read at most, and how far back a change is recent (ms). */
const PAGES = [200, 1000, 1000, 1000, 1000];
const RECENT = 600_000;
/** How far the list was scrolled when it was left, and with which filter. */
let left = { top: 0, q: "" };

/** When each user's data changed last, from the end of the log. Users without a change there are listed last, by name. */
class LastChanges {
  times = new Map();
  /** Whether all recent entries have been read, so that a user without a time has really changed earlier. */
  isComplete = true;
  #newest = 0;
  #isLoading = false;

  /** Read the newest entries. One large write may fill several pages, so go on through the recent ones that are unread. */
  async load() {
    if (this.#isLoading) return;
    this.#isLoading = true;
    const horizon = Math.max(this.#newest, Date.now() - RECENT);
    try {
      let before;
      for (const limit of PAGES) {
        const { entries, next } = await request("audit/changes", { query: { limit, before } });
        for (const { invokerID: user, time } of entries) {
          this.#newest = Math.max(this.#newest, Date.parse(time));
          if (user) this.times.set(user, Math.max(this.times.get(user) ?? 0, Date.parse(time)));
        }
        if (!next || Date.parse(entries.at(-1)?.time) <= horizon) return;
        before = next;
      }
      this.isComplete = false;
    } catch {
      this.isComplete = false; // The list works without the times.
    } finally {
      this.#isLoading = false;
    }
  }

  render(user) {
    if (this.times.has(user)) return renderTime(this.times.get(user));
    return this.isComplete ? "earlier" : "unknown";
  }
}

export async function showPeople() {
  let rows = [],
    more = true,
    first;
  let version = await fetchVersion();
  let pendingTop = left.q === route.q ? left.top : 0;
  const cursor = await fetchLogCursor(),
    count = h("span.sub.small", { role: "status" });
  const figure = (n) => h("span.right.num.opt", n ? n.toLocaleString("en") : "–");
  const changes = new LastChanges(),
    audits = hasRight("auditor");
  const heads = [
    h("span", "User"),
    audits && h("span.right", "Changed"),
    h("span.right", "Memories"),
    h("span.right", "Messages"),
    h("span.right.opt", "Spaces"),
    h("span.right.opt", "Sessions"),
  ].filter(Boolean);
  const table = createTable(
    audits ? "people.dated" : "people",
    heads,
    rows,
    (one) =>
      [
        h("b", userText(one.user)),
        audits && h("span.right.num.quiet", changes.render(one.user)),
        h("span.right.num", one.memories.toLocaleString("en")),
        h("span.right.num", one.messages ? one.messages.toLocaleString("en") : "–"),
        figure(one.spaces),
        figure(one.sessions),
      ].filter(Boolean),
    (one) => navigate(["person", one.user], { at: null }),
  );
  table.body.addEventListener("scroll", () => {
    if (table.body.isConnected) left = { top: table.body.scrollTop, q: filter.value };
  });
  const filter = h("input.wide", {
    type: "search",
    id: "filter",
    value: route.q,
    placeholder: "Part of a name",
    "aria-label": "Find a user",
    oninput: () => {
      route.q = filter.value;
      saveRoute();
      narrow();
    },
    onkeydown: (event) => {
      if (event.key === "Enter" && first) navigate(["person", first], { at: null });
    },
  });
  const none = h(
    "div.empty",
    { hidden: true },
    h("p", "Nobody has that name."),
    h(
      "p.small",
      "Names are compared as agents wrote them: an e-mail address, a number, a login. Erased users are not listed.",
    ),
  );
  function narrow() {
    const wanted = normalizeName(filter.value).toLowerCase(),
      found = wanted ? findUsers(rows, filter.value) : rows;
    count.textContent = `${wanted ? `${found.length.toLocaleString("en")} of ` : ""}${plural(rows.length, "user", "users")}${more ? ", loading more" : ""}`;
    // While the list is loading, the user with exactly this name may still be missing.
    first = wanted && (!more || found[0]?.user === filter.value) && found[0]?.user;
    table.whole.classList.toggle("no-spaces", !rows.some(({ spaces, sessions }) => spaces || sessions));
    table.set(found);
    none.hidden = found.length > 0 || more;
  }
  const top = h(
      "div.head",
      h(
        "div.title",
        h("h1", "Users"),
        count,
        h("span.gap"),
        mayAdd() && h("button.little", { onclick: () => addMemory() }, "Add memory…"),
      ),
      h("div.tools", filter),
      h("p.quiet.small", "The counts are of all agents, and include retired memories."),
    ),
    page = [top, h("div.spaced"), table.whole, none];
  const order = (items) => {
    rows = [...items].sort((a, b) => (changes.times.get(b.user) ?? 0) - (changes.times.get(a.user) ?? 0));
  };
  async function loadTimes() {
    if (!audits) return;
    await changes.load();
    order(rows);
    if (table.whole.isConnected) narrow();
  }
  loadTimes();
  function showItems(items, further) {
    order(items);
    more = further;
    if (!rows.length && !more && session.user) $("main").replaceChildren(renderNoOwnData());
    else if (!rows.length && hasRight("program")) $("main").replaceChildren(renderWelcome());
    else {
      if (!table.whole.isConnected) $("main").replaceChildren(...page);
      narrow();
      // A later page may be needed to reach the place.
      if (pendingTop) table.body.scrollTop = pendingTop;
      if (!more || table.body.scrollTop >= Math.floor(pendingTop)) pendingTop = 0;
    }
    return true;
  }
  async function reload() {
    const current = await fetchVersion();
    const items = await readPages("people");
    version = current;
    if (findUsers(rows, filter.value).length) dropErasedName(items);
    showItems(items, false);
    loadTimes();
  }
  /** The filter would keep the name of an erased user on the screen and in the address. */
  function dropErasedName(items) {
    if (findUsers(items, filter.value).length) return;
    filter.value = filter.defaultValue = "";
    dropQuery();
    narrow();
  }
  const earlierFilter = route.wasShown && route.q;
  await readPages("people", {}, showItems);
  if (earlierFilter && earlierFilter === filter.value) dropErasedName(rows);
  watchErasures(cursor, reload, { hasChanged: async () => (await fetchVersion()) !== version });
}

/** Return the users whose name contains a text. The exact name comes first, then names that differ only in spelling or case. */
function findUsers(rows, text) {
  const simplify = (name) => normalizeName(name).toLowerCase();
  const wanted = simplify(text);
  const rank = ({ user }) => (user === text ? 0 : simplify(user) === wanted ? 1 : 2);
  return rows.filter(({ user }) => simplify(user).includes(wanted)).sort((left, right) => rank(left) - rank(right));
}

/* Somebody who sees only their own data, and has none: perhaps agents know them by another name. */
function renderNoOwnData() {
  return h(
    "div.empty",
    h("h1", "Nothing is stored about ", userText(session.user)),
    h("p", "You see what agents remember under exactly this name."),
    session.by === "issuer" &&
      h(
        "p.small",
        "It comes from your identity provider. ",
        h("code", "MNEMOLOG_OIDC_USER_CLAIM"),
        " selects the claim, and the role ",
        h("code", "mnemolog.program"),
        " shows everybody.",
      ),
  );
}

function renderWelcome() {
  return h(
    "div.page",
    h("div", h("h1", "No memories yet"), h("p.quiet", "Add the first one here, or from a program.")),
    mayAdd() && h("div", h("button.main", { onclick: () => addMemory() }, "Add memory…")),
    h(
      "pre.code",
      `from mnemolog import Memory\n\nmemory = Memory("${location.origin}", token="…")\nmemory.add("Ann prefers dark mode.", user="ann")`,
    ),
    h("p.quiet.small", "This is one tenant's view. ", h("code", "mnemolog console --tenant NAME"), " opens another."),
  );
}
