/* Arrange a conversation's messages as turns, by the rules of `domain/chat/transcript.py` and `domain/chat/steps.py`. */

import { parseJson } from "../frame/api.js";

const PENDING = "mnemolog.pending";
const ACCEPTS = "mnemolog.accepts";

/** Return the turns. A reply belongs to the question that it names, and any other message to the last one before it. */
export function splitTurns(messages) {
  const turns = new Map();
  let lastQuestion = "";
  for (const message of messages.toSorted((a, b) => a.number - b.number)) {
    if (message.role === "user") lastQuestion = message.id;
    const key = (message.role !== "user" && message.question) || lastQuestion;
    if (!turns.has(key)) turns.set(key, []);
    turns.get(key).push(message);
  }
  return [...turns.values()];
}

/** Return a turn's messages, with each result moved to its call. A result that names no call takes the oldest open one. */
export function attachResults(turn) {
  const open = [];
  return turn.flatMap((message) => {
    if (message.isResult) {
      const { tool_call_id: callId, tool_name: toolName, item } = message.metadata;
      const key = callId || toolName || parseJson(item)?.call_id;
      const place = open.findIndex(({ id, name }) => !key || key === id || key === name);
      if (place < 0) return [message];
      open.splice(place, 1)[0].result = message;
      return [];
    }
    const calls = message.calls.map((call) => ({ ...call }));
    open.push(...calls);
    return [{ ...message, calls }];
  });
}

/** Return the system messages in an owner's history, by the id of their message. A repeated text is stored only once. */
export function findSystemMessages(entries, conversation) {
  const holders = entries.filter(({ what, fields }) => what === "message-added" && fields.group === conversation && fields.system);
  const copies = holders.flatMap(({ fields }) => fields.system).filter(({ id, text }) => id && text !== undefined);
  const texts = new Map(copies.map(({ id, text }) => [id, text]));
  const complete = (entry) => ({ text: texts.get(entry.id), ...entry, absence: "Its text was erased with an earlier message." });
  return new Map(holders.map(({ id, fields }) => [id, fields.system.map(complete)]));
}

/** Return the ids of the pending questions that no other message has accepted. Equal marks are accepted together. */
export function findPending(messages) {
  const marks = new Map();
  for (const { id, metadata } of messages) {
    const mark = metadata[PENDING];
    if (mark === true || (mark && typeof mark === "string")) marks.set(id, mark === true ? id : mark);
  }
  const replies = messages.filter(({ id, role, text, calls }) => !marks.has(id) && (text || calls.length || role === "tool"));
  const accepted = new Set(replies.map(({ question }) => marks.get(question)));
  for (const { metadata } of messages) accepted.add(metadata[ACCEPTS]);
  return new Set([...marks.keys()].filter((id) => !accepted.has(marks.get(id))));
}
