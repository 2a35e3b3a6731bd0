/* Messages as a transcript, and quoted elsewhere. */

import { parseJson } from "../frame/api.js";
import { fill, h, userText } from "../frame/dom.js";
import { formatActor, formatMoment, formatTime, shorten } from "../frame/format.js";
import { makeLink, route } from "../frame/frame.js";
import { renderMarkdown, stripMarkdown } from "../frame/markdown.js";

const MINUTE = 60_000;
const LONG = 1500;
const LONG_DATA = 400;
export const RESULT = "Tool result";

export const linkToMessage = ({ user, agent, conversation, id }) =>
  makeLink(["talk", user, agent, conversation], { id, at: null });
export const nameSpeaker = ({ name, role, user, agent }) => name ?? { user, assistant: agent }[role] ?? role;
export const nameConversation = ({ title, first_line: firstLine, name }) =>
  title || (firstLine ? stripMarkdown(firstLine) : name);
export const cutExcerpt = (text) => stripMarkdown(shorten(text, 240));

export function renderQuote(message, note = null) {
  return h(
    "li.hit",
    h("a", { href: linkToMessage(message) }, userText(cutExcerpt(message.text))),
    h("p.quiet.small", formatMoment(message.created), note && [" · ", note]),
  );
}

/** Return a transcript with a heading for each day; `renderExtra` returns what stands beside a speaker. */
export function renderMessages(messages, renderExtra = () => null) {
  const shownTime = route.at ?? Infinity;
  let shownDay = null;
  return messages.map((message) => {
    if (message.gap) return renderGap(message.number, message.gap);
    const { id, number, speaker, created, eventType } = message;
    const day = formatTime(created, "week");
    const isNewDay = day !== shownDay;
    shownDay = day;
    const classes = [
      "article.turn",
      message.role !== "user" && "agent",
      message.isPending && "pending",
      message.stored > shownTime && "later",
      id && id === route.id && "chosen",
    ];
    return [
      isNewDay && h("p.dayline", day),
      renderSystemMessages(message, false),
      h(
        classes.filter(Boolean).join("."),
        { "data-id": id, "aria-label": `${eventType ? "Event" : "Message"} ${number} from ${speaker}` },
        h("span.no.num", { title: eventType ? "Sequence id" : "Number in this conversation" }, number),
        h(
          "div.say",
          h(
            "div.from",
            h("b", userText(speaker)),
            h("time", { title: formatTime(created, "full") }, formatTime(created, "second")),
            eventType && h("span.chip", userText(eventType)),
            eventType && renderProvenance(message),
            renderWithdrawn(message),
            message.isPending &&
              h("span.chip.then", { title: "Not searched, given or learned until it has a reply" }, "pending"),
            renderExtra(message),
          ),
          eventType ? [renderEventBody(message.body), renderMetadata(message.metadata)] : renderBody(message),
          message.calls?.map((call) => renderCall(call, renderExtra)),
        ),
      ),
      renderSystemMessages(message, true),
    ];
  });
}

/** Return the system messages that were published before a message, or else after it. Its tool results are shown with it. */
function renderSystemMessages({ system = [], calls = [], stored }, isAfter) {
  const ofResults = isAfter ? calls.flatMap(({ result }) => result?.system ?? []) : [];
  const entries = [...system.filter(({ after = false }) => after === isAfter), ...ofResults];
  const isLater = stored > (route.at ?? Infinity);
  return entries.length > 0 && h(`div.system${isLater ? ".later" : ""}`, entries.map(renderSystemMessage));
}

/** Return a system message that was published with a turn. `absence` explains why its text may be missing. */
export const renderSystemMessage = ({ role, name, text, absence = "The same text as earlier in this conversation." }) =>
  h(
    "section.call",
    h("div.from", role === "developer" ? "Developer message" : "System message", name && [": ", userText(name)]),
    text === undefined ? h("p.from", absence) : renderData(text),
  );

/** Return who wrote an event, when it was stored if its writer gave it another time, and who changed it last. */
function renderProvenance({ created, stored, writer, updated, editor }) {
  const isBackdated = Math.abs(new Date(created) - stored) >= MINUTE;
  return [
    h("span", { title: writer }, "written by ", userText(formatActor(writer))),
    isBackdated && h("span", { title: formatTime(stored, "full") }, `stored ${formatMoment(stored)}`),
    updated && h("span", `updated ${formatMoment(updated)} by `, userText(formatActor(editor))),
  ];
}

/** Return the placeholder for the erased or deleted events from `first` to `last`. */
function renderGap(first, { last, time, actor, action }) {
  const events = first === last ? `Event ${first} was` : `Events ${first} to ${last} were`;
  const isChosen = route.id !== null && first <= Number(route.id) && Number(route.id) <= last;
  return h(`p.erased${isChosen ? ".chosen" : ""}`, `${events} ${action} on ${formatMoment(time)} by `, userText(formatActor(actor)), ".");
}

export const renderWithdrawn = ({ withdrawn }) =>
  withdrawn && h("span.chip.then", { title: "Undone: no longer searched, given or learned" }, "withdrawn");

/** Return a tool call with its arguments and its result. Both stay as they were written: parsing would round numbers. */
function renderCall({ name, arguments: args, result }, renderExtra) {
  const classes = ["div.result", result?.id === route.id && "chosen", result?.stored > (route.at ?? Infinity) && "later"];
  return h(
    "section.call",
    h("div.from", h("span", "Tool call: ", h("b", userText(name || "unnamed")))),
    renderData(args),
    result
      ? h(
          classes.filter(Boolean).join("."),
          { "data-id": result.id },
          h("div.from", h("span", RESULT), renderWithdrawn(result), renderExtra(result)),
          renderData(result.text),
        )
      : h("p.from", "No result is stored."),
  );
}

function renderData(text, length = LONG_DATA) {
  const block = h("pre.data", userText(shorten(text, length)));
  const showAll = () => fill(block, userText(text));
  if (text.length > length) block.append(" ", h("button.link", { onclick: showAll }, "Show all"));
  return block;
}

/** Return an event's whole body: a text in `content` as a message, and all other fields as JSON. */
function renderEventBody(body) {
  if (!Object.keys(body).length) return h("p.from", "No body.");
  const { content, ...others } = body;
  const hasText = typeof content === "string" && content.trim() !== "";
  const data = hasText ? others : body;
  return [
    hasText && renderBody({ text: content }),
    Object.keys(data).length > 0 && h("section.call", renderData(JSON.stringify(data, null, 2), LONG)),
  ];
}

/** Return an event's metadata as JSON; nothing if it has none. */
export const renderMetadata = (metadata) =>
  Object.keys(metadata ?? {}).length > 0 && h("section.call", h("div.from", "Metadata"), renderData(JSON.stringify(metadata, null, 2)));

function renderBody({ text, technical, calls }) {
  if (calls?.length && (technical || !text)) return null;
  if (calls && !text) return h("div.bubble.quiet", "No words.");
  if (technical) return h("details.technical", h("summary", technical), h("pre.code", text));
  const body = h("div.said");
  let whole = text.length <= LONG;
  function draw(asWritten) {
    const shown = whole ? text : shorten(text, LONG);
    const formatted = renderMarkdown(shown);
    const hasMarks = formatted.querySelector(":not(p), p[class]") !== null;
    function showAll() {
      whole = true;
      draw(asWritten);
    }
    function toggleMarks() {
      draw(!asWritten);
      body.querySelector(".marks").focus();
    }
    fill(
      body,
      h(
        "div.bubble",
        hasMarks && !asWritten ? formatted : userText(shown),
        !whole && [" ", h("button.link", { onclick: showAll }, "Show all")],
      ),
      hasMarks && h("button.link.small.marks", { onclick: toggleMarks }, asWritten ? "Show formatted" : "Show as written"),
    );
  }
  draw(false);
  return body;
}

/** Return a label for a message that is not part of the dialogue, else null. */
export function labelTechnical({ role, metadata }) {
  // The OpenAI Agents adapter keeps its items in the metadata.
  const item = parseJson(metadata.item);
  const type = typeof item?.type === "string" ? item.type : "";
  if (role === "tool" || type.endsWith("_output")) return RESULT;
  if (role === "system") return "Instructions";
  if (type.endsWith("_call")) return typeof item.name === "string" ? `Tool call: ${item.name}` : "Tool call";
  return type === "reasoning" ? "Reasoning" : null;
}
