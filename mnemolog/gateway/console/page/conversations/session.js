/* A session of a memory space: its events as a conversation, with a note for each deleted one. */

import { request } from "../frame/api.js";
import { $, fill, h, userText } from "../frame/dom.js";
import { makeLink, showPastBanner } from "../frame/frame.js";
import { createSlider } from "../frame/time.js";
import { renderMessages } from "./messages.js";

export async function showSession(name, id) {
  const at = location.hash,
    { entries: facts } = await request("audit/history", { query: { stream: id } });
  if (location.hash !== at) return;
  const entries = facts
      .filter((entry) => entry.time !== null)
      .map((entry) => ({ ...entry, at: Date.parse(entry.time) })),
    turns = [];
  let title = "Session";
  for (const entry of entries) {
    const set = Object.fromEntries(entry.changes.map((one) => [one.field, one.after])),
      no = Number(entry.subject.split("/").at(-1));
    if (set.description) title = set.description;
    if (entry.what === "event-appended")
      turns[no] = {
        number: no,
        created: entry.at,
        stored: entry.at,
        role: set["emitter.type"],
        speaker: set["emitter.id"] ?? set["emitter.type"],
        text: readEventText(set),
        kind: set.type,
      };
    else if (entry.what === "event-deleted" && turns[no]) Object.assign(turns[no], { deleted: entry, text: "" });
    else if (entry.what === "event-updated" && turns[no]) turns[no].text = readEventText(set) || turns[no].text;
  }
  const area = h("div.talk"),
    shown = turns.filter(Boolean),
    draw = () => {
      showPastBanner();
      fill(area, renderMessages(shown));
    };
  $("main").replaceChildren(
    h(
      "div.head.ruled",
      h(
        "div.title",
        h("a", { href: makeLink(["person", name]) }, userText(name)),
        h("span.quiet", "/"),
        h("h1", userText(title)),
      ),
      entries.length > 0 && createSlider(entries, draw),
    ),
    shown.length ? area : h("div.empty", h("p", "This session has no messages.")),
  );
  draw();
}

/* Return the text of an event, or its body if it has no text. */
function readEventText(set) {
  if (set["body.content"] !== undefined)
    return typeof set["body.content"] === "string" ? set["body.content"] : JSON.stringify(set["body.content"]);
  const body = Object.entries(set)
    .filter(([name]) => name.startsWith("body."))
    .map(([name, value]) => [name.slice(5), value]);
  return body.length ? JSON.stringify(Object.fromEntries(body)) : "";
}
