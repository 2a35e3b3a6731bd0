/* The state of the server, as agents notice it. The server judges it, and this screen asks again every few seconds. */

import { fetchHealth, request } from "../frame/api.js";
import { $, fill, h, userText } from "../frame/dom.js";
import { formatMoment, formatTime, plural } from "../frame/format.js";
import { hasRight, hooks } from "../frame/frame.js";
import { wait, waitUntilVisible } from "../frame/scope.js";
import { describeSweep } from "./erasures.js";

const HEALTH_PAUSE = 3000;
const OVERVIEW_PAUSE = 60_000;
const SIGNS = { well: ["✓", ""], watch: ["!", ".warn"], broken: ["×", ".bad"], unused: ["–", ".unknown"] };
const ALL_WELL = { status: "well", headline: "All is well", advice: "No action is needed." };

export async function showSystem() {
  const verdict = h("div.verdict", { role: "status" });
  const checked = h("p.quiet.small");
  const checks = h("ul.checks");
  let amounts = [];
  let health = await fetchHealth();

  function draw() {
    const { status, headline, advice } = health.verdict ?? ALL_WELL;
    // A screen reader announces each replacement of the verdict.
    if (!verdict.textContent.includes(headline))
      fill(
        verdict,
        h(`span.sign${SIGNS[status][1]}`, { "aria-hidden": "true" }, SIGNS[status][0]),
        h("div", h("p.big", headline), h("p.quiet", advice)),
      );
    checked.textContent = `Checked at ${formatTime(health.checked, "second")}`;
    fill(checks, listChecks(health).map(renderLine), health.status === "ready" && amounts.map(renderLine));
  }
  async function followHealth() {
    for (;;) {
      await wait(HEALTH_PAUSE);
      await waitUntilVisible();
      health = await fetchHealth();
      draw();
    }
  }
  async function followAmounts() {
    for (;;) {
      amounts = await loadAmounts().catch((error) => (error.status === 401 ? null : []));
      if (!amounts) {
        hooks.show();
        return;
      }
      draw();
      await wait(amounts.length ? OVERVIEW_PAUSE : HEALTH_PAUSE);
      await waitUntilVisible();
    }
  }
  fill($("main"), h("div.page", h("h1.hush", "System"), verdict, checked, checks));
  draw();
  followHealth();
  if (hasRight("auditor")) followAmounts();
}

/** Return the status, name and text of each part that the server has checked. */
const listChecks = ({ checks, integrity }) =>
  checks.map(({ name, label, status, text, unused }) => [
    unused ? "unused" : status,
    label,
    name === "integrity" && status === "well" && integrity.whole ? `verified on ${formatMoment(integrity.whole)}` : text,
  ]);

async function loadAmounts() {
  const [{ counts, nextSweep }, { waiting }] = await Promise.all([
    request("audit/overview"),
    request("audit/erasures", { query: { limit: 1 } }),
  ]);
  const hidden = waiting.reduce((sum, { count }) => sum + count, 0);
  const stored = [plural(counts.memories, "memory", "memories"), plural(counts.messages, "message"), plural(counts.spaces, "memory space")];
  return [
    ["well", "Erasures", hidden ? `${plural(hidden, "hidden record")} to be erased after the grace period` : "none waiting"],
    ["well", "Next sweep", describeSweep(nextSweep)],
    ["well", "Stored", stored.join(", ")],
  ];
}

const renderLine = ([status, name, text]) =>
  h(
    "li",
    h(`span.sign.tiny${SIGNS[status][1]}`, { role: "img", "aria-label": status }, SIGNS[status][0]),
    h("b", name),
    h("span.quiet", userText(text)),
  );
