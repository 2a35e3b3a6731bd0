/* Describe the entries of the log in words. Their details show the log's own names. */

import { renderMetadata, renderSystemMessage } from "../conversations/messages.js";
import { request } from "../frame/api.js";
import { renderDiff } from "../frame/diff.js";
import { copyText, fill, h, renderProperties, userText } from "../frame/dom.js";
import { describeCounts, formatActor, formatMoment, formatTime, plural } from "../frame/format.js";
import { hasRight, isAuditorOnly, makeLink, mayChange, showPane } from "../frame/frame.js";
import { reverseUndo, undoWriter } from "../memories/undo.js";
import { offerReceipt } from "./erasures.js";
import { findReversal } from "./reversals.js";

/** The invisible text of a message that has only tool calls or media. */
const NO_WORDS = "\u2060";
const SHOWN_TYPES = 3;
const VERDICTS = ["forgotten", "outdated", "closed"];
const VERBS = {
  "memory-added": "memory added",
  "memory-retired": "retired",
  "memory-restored": "restored",
  "message-read": "read for learning",
  "message-withdrawn": "withdrawn",
  "message-reinstated": "reinstated",
  "memory-updated": "changed",
  "message-added": "message added",
  "event-appended": "event added",
  "event-updated": "changed",
  "session-created": "opened",
  "session-updated": "changed",
  "space-created": "opened",
  "space-updated": "changed",
  "erased-fact": "erased",
  "retention-set": "set",
};
/** The kinds of entries for the filter, with their names in the log. */
export const KINDS = {
  learned: ["memory-added"],
  changed: ["memory-updated", "event-updated", "session-updated", "space-updated"],
  said: ["message-added", "event-appended"],
  retired: ["memory-retired", "memory-restored", "message-withdrawn", "message-reinstated", "event-withdrawn", "event-reinstated"],
  deleted: ["memory-deleted", "event-deleted", "session-deleted", "space-deleted", "erased"],
  access: [
    "client-created",
    "client-revoked",
    "token-created",
    "token-revoked",
    "key-created",
    "key-revoked",
    "signed-out",
    "retention-set",
    "person-held",
    "person-released",
  ],
};
/** The words for the server's `meaning.action`. */
const ACTIONS = { held: "hold placed", released: "hold released" };
const ITEMS = { person: "A user", owner: "One agent’s data of a user", space: "A memory space", event: "An event" };

/** Return the name under which the server's filter finds an entry. */
export function nameKind({ what, meaning, undo }) {
  if (undo) return `${undo.item}-${undo.action}`;
  return meaning?.action === "released" ? "person-released" : what;
}

const marksUnread = (entry) => entry.changes?.some(({ field, after }) => field === "unread" && after);
/** When a learned memory is erased, its messages get a verdict, so that it is not learned from them again. */
const hasVerdict = ({ what, changes }) => what === "message-read" && changes?.some(({ field, after }) => VERDICTS.includes(field) && after);
/** Learning marks each message that it has read, which changes nothing of the message. */
export const isReadMark = (entry) => entry.what === "message-read" && !marksUnread(entry);

/** An undo withdraws or reinstates an event with an update, which is no edit. */
export const isWithdrawal = ({ what, fields }) => what === "event-updated" && fields.withdrawn !== undefined;

/** Return the sequence id in the subject of an event's entry, or null for any other subject. */
export const findSequenceId = (subject) => (subject.startsWith("event/") ? Number(subject.slice("event/".length)) : null);

export function describeAction(entry) {
  if (hasVerdict(entry)) return "kept from learning";
  if (marksUnread(entry)) return "to be learned again";
  if (isWithdrawal(entry)) return entry.fields.withdrawn ? "withdrawn" : "reinstated";
  if (entry.meaning) return ACTIONS[entry.meaning.action] ?? entry.meaning.action;
  return VERBS[entry.what] ?? entry.what.replaceAll("-", " ");
}

/** Return a message's role, its words and its tool calls. */
function renderMessage(role, text = "", calls = []) {
  const words = text.replaceAll(NO_WORDS, "");
  const parts = [words, ...calls.map((call) => `calls ${call.name || "a tool"}(${call.arguments})`)].filter(Boolean);
  return h(
    "span",
    role && h("span.quiet", `${role.toLowerCase()}: `),
    parts.length ? userText(parts.join(" · ")) : h("span.quiet", "no text"),
  );
}

/** Return what a change sets in an event: its type, its whole body, or both. */
function renderEvent({ type, body }) {
  const keys = Object.keys(body ?? {});
  const isText = keys.length === 1 && typeof body.content === "string";
  const text = isText ? body.content : JSON.stringify(body);
  return h("span", type && [h("span.chip", userText(type)), " "], body && userText(text));
}

function describeMeaning({ action, item, counts = {}, records, receipt }, set) {
  const subject = ITEMS[item] ?? `A ${item}`;
  if (action === "held") return ["Legal hold", set.reason?.after && [": ", userText(set.reason.after)]];
  if (action === "released") return "A legal hold was released";
  if (action === "hidden") return "Deleted content, not yet erased";
  if (action === "deleted") return `${subject} was deleted, and will be erased`;
  if (item === "person") return `${subject} erased, with ${plural(records, "record")}`;
  return `${describeCounts(counts) || (receipt ? subject : `Part of ${subject.toLowerCase()}`)} ${action}`;
}

/** Return a chip for each of the first types among the events that an undo has changed. */
export function renderTypes(entries) {
  const types = [...new Set(entries.flatMap(({ undo }) => undo?.type ?? []))].sort();
  const others = types.length - SHOWN_TYPES;
  return [
    types.slice(0, SHOWN_TYPES).map((type) => [h("span.chip", userText(type)), " "]),
    others > 0 && [h("span.chip", plural(others, "other type")), " "],
  ];
}

/** Return the button that reverses a row's undo if the credential may do that, or else when the undo was reversed. */
export function renderReversal(row) {
  const reversal = findReversal(row);
  if (reversal?.isComplete) return h("span.quiet", `Reversed on ${formatMoment(reversal.time)}`);
  return row.undo && mayChange() && hasRight("program") && h("button", { onclick: () => reverseUndo(row.undo.id) }, "Reverse this undo…");
}

/** Return the text of an entry; for a change, the differences. */
export function renderFactText(entry) {
  const set = Object.fromEntries(entry.changes.map((one) => [one.field, one])),
    text = set.content ?? set.description;
  const kind = entry.stream.split("/").at(-2).replace("group", "conversation");
  if (entry.meaning) return h("span.quiet", describeMeaning(entry.meaning, set));
  if (entry.what === "erased-fact") return h("span.quiet", "Erased content");
  if (isWithdrawal(entry)) return h("span.quiet", renderTypes([entry]), `Event ${findSequenceId(entry.subject)}, by an undo`);
  if (entry.what === "signed-out") return h("span.quiet", "A session in the console");
  if (entry.what.endsWith("-revoked")) return h("span.quiet", Object.entries(entry.fields).map(([name, id]) => [`${name}: `, userText(id)]));
  if (entry.what.startsWith("event-") && (entry.fields?.type || entry.fields?.body)) return renderEvent(entry.fields);
  if (entry.fields?.named) return h("span", h("span.quiet", "session: "), userText(entry.fields.deduplication_key));
  if (entry.what === "message-added") return renderMessage(set.role?.after, text?.after, entry.calls);
  if (typeof text?.before === "string" && typeof text.after === "string") return renderDiff(text.before, text.after);
  if (typeof text?.after === "string") return userText(text.after);
  if (/^(memory-re|message-)/.test(entry.what))
    return h("span.quiet", `A ${entry.what.split("-")[0]}`, set.undo && ", by an undo");
  const first = entry.changes.find(
    (one) => one.after !== undefined && one.after !== null && one.field !== "agent" && one.field !== "invoker",
  );
  return first
    ? h(
        "span.quiet",
        `${first.field}: `,
        userText(typeof first.after === "string" ? first.after : JSON.stringify(first.after)),
      )
    : h("span.quiet", kind);
}

/** Return a link to an entry's event, or else to its session. The session's name is filled in when it has been loaded. */
function linkToSession(entry, id) {
  const href = makeLink(["session", entry.invokerID ?? "", id], { at: null, id: findSequenceId(entry.subject) });
  const link = h("a", { href }, "Open the session");
  request(`audit/sessions/${id}`, { query: { limit: 1 } })
    .then(({ name }) => name !== null && fill(link, userText(name)))
    .catch(() => {}); // The link works without the name.
  return link;
}

function renderTools(entry) {
  const { what, stream, time, actor, invokerID: user, agentID: agent } = entry;
  const place = { at: Date.parse(time), id: what.startsWith("memory") ? stream.split("/").at(-1) : null };
  const mayUndo = (agent || what === "event-appended") && actor && mayChange(agent) && hasRight("program");
  const tools = [
    agent && h("a.button", { href: makeLink(["person", user, agent], place) }, "Memories at that time"),
    mayUndo && h("button", { onclick: () => undoWriter({ user, agent }, actor, time) }, "Undo…"),
    renderReversal(entry),
  ];
  return tools.some(Boolean) && h("div.tools", tools);
}

/** Return what was stored beside an entry's text: an event's metadata, or a message's system messages. */
function renderExtras({ what, fields }) {
  const extras = [what === "event-appended" && renderMetadata(fields.metadata), fields?.system?.map(renderSystemMessage)];
  return extras.some(Boolean) && h("div", extras);
}

/** Show all details of an entry. */
export function showFact(entry) {
  const at = Date.parse(entry.time),
    [kind, id] = entry.stream.split("/").slice(-2);
  showPane(
    [
      h("p.full", renderFactText(entry)),
      renderExtras(entry),
      renderProperties([
        ["What", `${entry.what}, version ${entry.version}`],
        ["When", formatTime(at, "full")],
        ["By", entry.actor],
        ["User", entry.invokerID && userText(entry.invokerID)],
        ["Agent", entry.agentID && userText(entry.agentID)],
        ["Session", kind === "session" && linkToSession(entry, id)],
        ["Sequence id", findSequenceId(entry.subject)?.toString()],
        ["Position", h("span.mono", entry.position)],
        ["Stream", h("button.link.mono", { onclick: () => copyText(entry.stream, "Name") }, entry.stream)],
        ["Command", h("button.link.mono", { onclick: () => copyText(entry.command, "Id") }, entry.command)],
      ]),
      !isAuditorOnly() && renderTools(entry),
      entry.meaning?.receipt && offerReceipt(entry.meaning.receipt),
    ],
    `Entry by ${formatActor(entry.actor)}`,
  );
}
