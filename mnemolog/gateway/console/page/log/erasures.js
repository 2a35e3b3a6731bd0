/* Hidden data that will be erased, erasures with their progress, and the retention policy. */

import { ignoreMissing, isTransient, request } from "../frame/api.js";
import { $, downloadJson, fill, h, keepPlace, renderProperties, renderSection, showToast, userText } from "../frame/dom.js";
import { fetchLogCursor, watchErasures } from "../frame/feed.js";
import { describeCounts, formatActor, formatMoment, formatTime, plural } from "../frame/format.js";
import { createMoreButton, createSearch, renderError } from "../frame/forms.js";
import { explainAuditor, hasRight, route, showPane } from "../frame/frame.js";
import { createRestarter, getScreenSignal, wait } from "../frame/scope.js";

const PAUSE = 1000,
  KINDS = {
    event: ["deleted event", "deleted events"],
    session: ["deleted session", "deleted sessions"],
    space: ["deleted memory space", "deleted memory spaces"],
    memory: ["memory", "memories"],
    owner: ["agent's memory of a user", "agents' memories of users"],
  };
/** Checking an erasure inspects the stores, so the list checks only its newest ones. */
const CHECKED_AT_ONCE = 10;
/** The sign of an erasure in the list, and what it means. The server lists a closed erasure as "erased", unchecked. */
const STATES = {
  hiding: [".warn", "…", "Not finished: being hidden"],
  taking: [".warn", "…", "Not finished: being removed"],
  overwriting: [".warn", "…", "Not finished: data may remain in the files"],
  erased: [".unknown", "?", "No longer readable. Details checks the files."],
  gone: ["", "✓", "Finished"],
};
const ID = /^[0-9a-f-]{36}$/i;
const DELAYS = { hold: "Waiting for a legal hold to be released.", lag: "Waiting for earlier writes to be processed." };

/** Say when the next sweep is, and what it takes. */
export const describeSweep = (sweep) => `${formatMoment(sweep.at)}; ${describeCounts(sweep) || "nothing"} will be due`;

export async function showErasures() {
  if (!hasRight("auditor")) {
    fill($("main"), h("div.empty", h("h1", "Erasures"), explainAuditor("This list")));
    return;
  }
  const cursor = await fetchLogCursor();
  const [found, overview, policy] = await Promise.all([
    request("audit/erasures"),
    request("audit/overview"),
    request("v1/admin/retentionConfig"),
  ]);
  const list = h("div.goes");
  const waiting = h("div", renderWaitingList(found));
  const restartDetails = createRestarter();
  const restartSearch = createRestarter();
  const checkedStates = new Map();
  const showDetails = (id) => showErasure(id, restartDetails(), markState);
  const renderList = (erasures) =>
    h("ul.checks", erasures.map((one) => renderErasure(one, checkedStates.get(one.id) ?? one.state, showDetails)));

  /** Update an erasure's row in place, so that a click on its button is not lost. */
  function markState({ id, state }) {
    checkedStates.set(id, state);
    const { sign, text } = describeState(state);
    const row = list.querySelector(`[data-id="${id}"]`);
    row?.querySelector(".sign").replaceWith(sign);
    row?.querySelector(".state").replaceChildren(text);
  }
  async function checkNewest(signal) {
    const newest = found.items.filter(({ state }) => state === "erased").slice(0, CHECKED_AT_ONCE);
    for (const { id } of newest.filter(({ id }) => !checkedStates.has(id)))
      await request(`audit/erasures/${id}`, { signal }).then(markState, () => {}); // A row that fails stays unchecked.
  }

  async function reload() {
    const newest = await request("audit/erasures");
    fill(waiting, renderWaitingList(newest));
    const isLoaded = (one, n) => one.id === found.items[n]?.id && one.state === found.items[n].state;
    if (newest.items.every(isLoaded)) return;
    const ids = new Set(newest.items.map(({ id }) => id));
    found.items = [...newest.items, ...found.items.filter(({ id }) => !ids.has(id))];
    keepPlace(list, search);
    await checkNewest(getScreenSignal());
  }

  async function loadOlder() {
    const { items, next } = await request("audit/erasures", { query: { before: found.next } });
    Object.assign(found, { items: [...found.items, ...items], next });
  }
  function draw(named = null) {
    const wanted = route.q.toLowerCase();
    const matches = named ? [named] : found.items.filter(({ id, actor }) => `${id} ${actor}`.toLowerCase().includes(wanted));
    // Erasing a person also erases each agent's data, and the log does not say which of these erasures belong together.
    const people = matches.filter(({ kind }) => kind === "person");
    const parts = matches.filter(({ kind }) => kind !== "person");
    const isOpen = list.querySelector("details")?.open || !people.length;
    const none = found.next ? "None of the loaded erasures matches." : "No erasure matches.";
    fill(
      list,
      matches.length ? renderList(people) : h("p.quiet.small", route.q ? none : "Nobody has been erased yet."),
      parts.length > 0 &&
        h(
          "details",
          { open: isOpen },
          h("summary", "By agent"),
          h("p.quiet.small", "Each of these erased one agent’s data of a user, alone or as a step of erasing the user."),
          renderList(parts),
        ),
      found.next && !named && h("div", createMoreButton("Show older", loadOlder, draw)),
    );
  }
  /** Filter the loaded erasures. A whole id is also looked up, so that it is found however old it is. */
  function search() {
    const signal = restartSearch();
    draw();
    if (ID.test(route.q) && found.next)
      request(`audit/erasures/${route.q}`, { signal }).catch(ignoreMissing).then(draw, (error) => showToast(error.message));
  }

  fill(
    $("main"),
    h(
      "div.page",
      h("h1", "Erasures"),
      h(
        "section",
        h("h2", "Hidden, and not yet erased"),
        waiting,
      ),
      h(
        "section",
        h("h2", "Erased"),
        h("p.quiet.small", "The log records when an erasure happened and who asked for it, but not whose data it was."),
        createSearch("An erasure’s id, or who asked for it", search),
        list,
      ),
      h("section", h("h2", "Retention"), renderRetention(policy, overview.nextSweep)),
    ),
  );
  search();
  checkNewest(getScreenSignal());
  watchErasures(cursor, reload);
}

const renderWaitingList = ({ waiting }) =>
  waiting.length ? h("ul.checks", waiting.map(renderWaiting)) : h("p.quiet.small", "Nothing is waiting.");

function renderWaiting({ kind, count, since, ends }) {
  const begins = Date.parse(ends) < Date.now() ? "now" : `on ${formatTime(Date.parse(ends), "week")}`;
  return h(
    "li",
    h("span.sign.warn.tiny", { "aria-hidden": "true" }, "…"),
    h("b", plural(count, ...(KINDS[kind] ?? [kind]))),
    h("span.quiet", `hidden since ${formatMoment(since)}; erasure begins ${begins}`),
  );
}

function renderRetention({ messageDays, memoryDays, eventDays = {} }, sweep) {
  const describeDays = (days) => (days === null || days === undefined ? "until somebody erases them" : plural(days, "day"));
  const rules = Object.entries(eventDays).map(([type, days]) => h("li", h("span.chip", userText(type)), " ", describeDays(days)));
  return renderProperties([
    ["Messages", describeDays(messageDays)],
    ["Memories", describeDays(memoryDays)],
    ["Events", rules.length ? h("ul", rules, h("li", `Other types: ${describeDays(messageDays)}`)) : describeDays(messageDays)],
    ["Next sweep", describeSweep(sweep)],
  ]);
}

function describeState(state) {
  const [style, sign, text] = STATES[state] ?? STATES.erased;
  return { sign: h(`span.sign.tiny${style}`, { "aria-hidden": "true" }, sign), text };
}

function renderErasure(one, state, showDetails) {
  const { sign, text } = describeState(state);
  const what = one.kind === "person" ? "A user" : "One agent’s data of a user",
    size = one.things === null ? "" : `${plural(one.things, "record")}, `;
  return h(
    "li",
    { "data-id": one.id },
    sign,
    h("b", what),
    h(
      "span.quiet",
      `${size}${one.time ? formatMoment(one.time) : ""}${one.actor ? `, by ${formatActor(one.actor)}` : ""}`,
      h("br"),
      h("span.state", text),
      h("br"),
      h("span.mono", one.id),
    ),
    h(
      "button.little",
      {
        onclick: () => showDetails(one.id),
        "aria-label": `Details of the erasure of ${one.time ? formatMoment(one.time) : "now"}`,
      },
      "Details",
    ),
  );
}

/** Show the steps of an erasure, and what remains where. */
export function renderProgress({ state, reason, remains = [], places = [] }) {
  const done = ["hiding", "taking", "overwriting", "gone"].indexOf(state);
  const steps = ["Hidden from all reads", "Removed from the log and the views", "Overwritten in the files"].map(
    (text, n) =>
      h(
        "li",
        n < done
          ? h("span.sign.tiny", { role: "img", "aria-label": "done" }, "✓")
          : h("span.wait", { role: "img", "aria-label": "pending" }),
        text,
      ),
  );
  const unchecked = places.filter((place) => !remains.some((one) => one.place === place));
  return [
    h("ol.goes", steps),
    DELAYS[reason] && h("p", DELAYS[reason]),
    renderRemains(remains),
    unchecked.length > 0 && h("p.note.then", `Could not be checked: ${unchecked.join(", ")}.`),
  ];
}

function renderRemains(remains) {
  return renderSection(
    "What remains",
    remains.map(({ place, amount, why, until }) =>
      h(
        "li.hit",
        h("b", place),
        `: ${amount.toLocaleString("en")}`,
        until && `, until ${formatMoment(until)}`,
        h("p.quiet.small", why),
      ),
    ),
  );
}

/** Poll an erasure until it is done, and return its last state. */
export async function pollErasure(id, onProgress, signal) {
  // Each request inspects the stores, and an erasure may wait for hours.
  for (let pause = PAUSE; ; pause = Math.min(pause * 1.1, 30 * PAUSE)) {
    try {
      const now = await request(`audit/erasures/${id}`, { signal });
      onProgress(now);
      if (now.state === "gone") return now;
    } catch (error) {
      if (!isTransient(error)) throw error;
    }
    await wait(pause, signal);
  }
}

/** Offer the signed receipt of an erasure, or of the `event` or the whole `conversation` with this id. */
export function offerReceipt({ id, ...query }) {
  const area = h("div.goes", { role: "status" }),
    file = `erasure-${id}${"event" in query ? `-${query.event}` : ""}.json`;
  const make = h(
    "button",
    {
      onclick: async () => {
        const signal = make.closest("dialog")?.signal;
        make.disabled = true;
        area.replaceChildren(h("p", h("span.wait.inline"), "Checking what remains"));
        try {
          const receipt = await request(`audit/erasures/${id}/receipt`, { query, signal });
          downloadJson(file, receipt);
          area.replaceChildren(
            ...(receipt.remains.length
              ? [
                  h("p.note.then", "The receipt says that the erasure is not complete. Download it again later."),
                  renderRemains(receipt.remains),
                ]
              : [
                  h("p.quiet.small", "Anybody can verify it without this server:"),
                  h("pre.code", `mnemolog-verify receipt ${file} --trust ${receipt.key}`),
                ]),
          );
        } catch (error) {
          area.replaceChildren(h("p.note.bad", { role: "alert" }, error.message));
        }
        make.disabled = false;
      },
    },
    "Download the receipt",
  );
  return h("div.goes", h("p.quiet.small", "The receipt is signed, and has no name in it."), h("div", make), area);
}

function showErasure(id, signal, onProgress) {
  const area = h("div.goes", { role: "status" });
  const closed = new AbortController();
  showPane([renderProperties([["Erasure", h("span.mono", id)]]), area], "Erasure");
  function draw(now) {
    if (!area.isConnected) closed.abort();
    onProgress(now);
    fill(area, renderProgress(now), now.state === "gone" && [h("p", "Nothing is left."), offerReceipt({ id })]);
  }
  pollErasure(id, draw, AbortSignal.any([signal, closed.signal])).catch((error) => fill(area, renderError(error)));
}
