/* Hidden data that will be erased, erasures with their progress, and the retention policy. */

import { request, sleep } from "../frame/api.js";
import { $, downloadJson, fill, h, renderSection } from "../frame/dom.js";
import { formatActor, formatMoment, formatTime, plural } from "../frame/format.js";
import { explainAuditor, hasRight, showPane } from "../frame/frame.js";

const PAUSE = 1000,
  KINDS = {
    event: ["deleted message", "deleted messages"],
    session: ["deleted session", "deleted sessions"],
    space: ["deleted memory space", "deleted memory spaces"],
    memory: ["memory", "memories"],
    owner: ["agent's memory of a user", "agents' memories of users"],
  };
const DELAYS = { hold: "Waiting for a legal hold to be released.", lag: "Waiting for earlier writes to be processed." };

/** Say when the next sweep is, and what it takes. */
export function describeSweep(sweep) {
  const takes = [
    [sweep.memories, "memory", "memories"],
    [sweep.messages, "message"],
    [sweep.events, "event"],
  ]
    .filter(([n]) => n)
    .map((one) => plural(...one))
    .join(" and ");
  return `${formatMoment(sweep.at)}; ${takes || "nothing"} will be due`;
}

export async function showErasures() {
  if (!hasRight("auditor")) {
    $("main").replaceChildren(h("div.empty", h("h1", "Erasures"), explainAuditor("This list")));
    return;
  }
  const at = location.hash,
    [found, overview, policy] = await Promise.all([
      request("audit/erasures"),
      request("audit/overview"),
      request("v1/admin/retentionConfig"),
    ]);
  if (location.hash !== at) return;
  // Erasing a person also erases each agent's data, and the log does not say which of these erasures belong together.
  const people = h("ul.checks"),
    parts = h("ul.checks");
  const partsArea = h(
    "details",
    { hidden: true, open: !found.items.some(({ kind }) => kind === "person") },
    h("summary", "By agent"),
    h("p.quiet.small", "Each of these erased one agent’s data of a user, alone or as a step of erasing the user."),
    parts,
  );
  function append(erasures) {
    for (const erasure of erasures) (erasure.kind === "person" ? people : parts).append(renderErasure(erasure));
    partsArea.hidden = !parts.hasChildNodes();
  }
  append(found.items);
  let next = found.next;
  const more = h(
    "button.little",
    {
      hidden: next === null,
      onclick: async () => {
        const page = await request("audit/erasures", { query: { before: next } });
        append(page.items);
        next = page.next;
        more.hidden = next === null;
      },
    },
    "Show older",
  );
  const kept = (days) => (days === null || days === undefined ? "until somebody erases them" : plural(days, "day"));
  $("main").replaceChildren(
    h(
      "div.page",
      h("h1", "Erasures"),
      h(
        "section",
        h("h2", "Hidden, and not yet erased"),
        found.waiting.length
          ? h(
              "ul.checks",
              found.waiting.map((one) =>
                h(
                  "li",
                  h("span.sign.warn.tiny", { "aria-hidden": "true" }, "…"),
                  h("b", plural(one.count, ...(KINDS[one.kind] ?? [one.kind]))),
                  h(
                    "span.quiet",
                    `hidden since ${formatMoment(one.since)}; erasure begins ${Date.parse(one.ends) < Date.now() ? "now" : `on ${formatTime(Date.parse(one.ends), "week")}`}`,
                  ),
                ),
              ),
            )
          : h("p.quiet.small", "Nothing is waiting."),
      ),
      h(
        "section",
        h("h2", "Erased"),
        h("p.quiet.small", "The log records when an erasure happened and who asked for it, but not whose data it was."),
        found.items.length ? [people, partsArea] : h("p.quiet.small", "Nobody has been erased yet."),
        more,
      ),
      h(
        "section",
        h("h2", "Retention"),
        h(
          "dl.facts",
          h("dt", "Messages"),
          h("dd", kept(policy.messageDays)),
          h("dt", "Memories"),
          h("dd", kept(policy.memoryDays)),
          h("dt", "Next sweep"),
          h("dd", describeSweep(overview.nextSweep)),
        ),
      ),
    ),
  );
}

function renderErasure(one) {
  const what = one.kind === "person" ? "A user" : "One agent’s data of a user",
    size = one.things === null ? "" : `${plural(one.things, "record")}, `;
  return h(
    "li",
    h(
      `span.sign.tiny${one.state === "hiding" ? ".warn" : ""}`,
      { "aria-hidden": "true" },
      one.state === "hiding" ? "…" : "✓",
    ),
    h("b", what),
    h(
      "span.quiet",
      `${size}${one.time ? formatMoment(one.time) : ""}${one.actor ? `, by ${formatActor(one.actor)}` : ""}`,
    ),
    h(
      "button.little",
      {
        onclick: () => showErasure(one.id),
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

/** Poll an erasure until it is done, or until `isWanted` returns false. */
export async function pollErasure(id, onProgress, isWanted) {
  // Each request inspects the stores, and an erasure may wait for hours.
  for (let pause = PAUSE; isWanted(); pause = Math.min(pause * 1.1, 30 * PAUSE)) {
    try {
      const now = await request(`audit/erasures/${id}`);
      onProgress(now);
      if (now.state === "gone") return now;
    } catch (error) {
      if (error.status && error.status < 429) throw error;
    } // the server is unavailable; the erasure continues later
    await sleep(pause);
  }
  return null;
}

/** Offer the signed receipt of an erasure. */
export function offerReceipt(id) {
  const area = h("div.goes", { role: "status" }),
    file = `erasure-${id}.json`;
  const make = h(
    "button",
    {
      onclick: async () => {
        make.disabled = true;
        area.replaceChildren(h("p", h("span.wait.inline"), "Checking what remains"));
        try {
          const receipt = await request(`audit/erasures/${id}/receipt`);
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

async function showErasure(id) {
  const area = h("div.goes", { role: "status" }),
    mine = [h("dl.facts", h("dt", "Erasure"), h("dd.mono", id)), area];
  showPane(mine, "Erasure");
  await pollErasure(
    id,
    (now) => fill(area, renderProgress(now), now.state === "gone" && [h("p", "Nothing is left."), offerReceipt(id)]),
    () => area.isConnected,
  );
}
