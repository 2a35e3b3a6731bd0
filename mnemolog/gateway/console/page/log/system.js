/* The state of the server, as agents notice it. */

import { fetchHealth, request } from "../frame/api.js";
import { $, h } from "../frame/dom.js";
import { formatMoment, plural } from "../frame/format.js";
import { hasRight } from "../frame/frame.js";
import { describeSweep } from "./erasures.js";

const LINES = { log: "Writes and reads", search: "Searches", server: "The server" };
const SIGNS = { well: ["✓", ""], watch: ["!", ".warn"], broken: ["×", ".bad"] };

export async function showSystem() {
  const at = location.hash,
    state = await fetchHealth(),
    reasons = state.reasons ?? {},
    broken = Object.keys(reasons);
  const [overview, erasures] =
    broken.length || !hasRight("auditor")
      ? []
      : await Promise.all([request("audit/overview"), request("audit/erasures", { query: { limit: 1 } })]);
  if (location.hash !== at) return;
  const behind = Number(state.behind?.search ?? 0),
    edited = state.integrity?.differs;
  const names = reasons.server ? ["server"] : [...new Set(["log", "search", ...broken])]; // if the server is unavailable, nothing else is known
  const line = (status, name, text) =>
    h(
      "li",
      h(`span.sign.tiny${SIGNS[status][1]}`, { role: "img", "aria-label": status }, SIGNS[status][0]),
      h("b", name),
      h("span.quiet", text),
    );
  const lines = names.map((name) =>
    reasons[name]
      ? line("broken", LINES[name] ?? name, reasons[name])
      : name === "search" && behind > 0
        ? line("watch", LINES.search, `${plural(behind, "change")} behind; searches say what is missing`)
        : line("well", LINES[name] ?? name, "working"),
  );
  if (edited) lines.push(line("broken", "Integrity", `${edited} ${state.integrity.advice}`));
  else if (state.integrity)
    lines.push(
      line(
        "well",
        "Integrity",
        state.integrity.whole ? `verified on ${formatMoment(state.integrity.whole)}` : "the first check is running",
      ),
    );
  if (overview) {
    const waits = erasures.waiting.reduce((sum, one) => sum + one.count, 0),
      { counts } = overview;
    lines.push(
      line(
        "well",
        "Erasures",
        waits ? `${plural(waits, "hidden record")} to be erased after the grace period` : "none waiting",
      ),
      line("well", "Next sweep", describeSweep(overview.nextSweep)),
      line(
        "well",
        "Stored",
        `${plural(counts.memories, "memory", "memories")}, ${plural(counts.messages, "message")}, ${plural(counts.spaces, "memory space")}`,
      ),
    );
  }
  const wrong = broken.length || edited,
    verdict = !wrong
      ? "All is well"
      : !broken.length
        ? "Data was edited outside the server"
        : broken.length === 1 && broken[0] === "search"
          ? "Agents cannot search"
          : "Agents get no answers";
  const then = !wrong
    ? "No action is needed."
    : broken.length
      ? "Nothing that was written is lost."
      : "What was edited is not shown to agents.";
  $("main").replaceChildren(
    h(
      "div.page",
      h("h1.hush", "System"),
      h(
        "div.verdict",
        { role: "status" },
        h(`span.sign${wrong ? ".bad" : ""}`, { "aria-hidden": "true" }, wrong ? "×" : "✓"),
        h("div", h("p.big", verdict), h("p.quiet", then)),
      ),
      h("ul.checks", lines),
    ),
  );
}
