// An agent that publishes each step of a turn to Kafka. If you kill it, restart it with the same arguments.
//
// Set MNEMOLOG_URL, MNEMOLOG_TOKEN, OPENAI_API_KEY and MODEL. Set PAYMENTS_URL to a service that accepts an
// idempotency key. Then, with Node.js 22.18 or later, run:
//
//     npm install kafkajs openai
//     node published_agent.mts cal requests/17 "Please refund order 7."
//
// Each call to `resume` waits for the log. If that is too slow for your agent, resume only at startup.

import { randomUUID } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import { Kafka } from "kafkajs";
import OpenAI from "openai";

const { MNEMOLOG_URL, MNEMOLOG_TOKEN, MODEL, PAYMENTS_URL } = process.env;
const [user, eventId, question] = process.argv.slice(2);
const source = "agent/shop";
const parameters = { type: "object", properties: { order: { type: "integer" } } };
const tools = [{ type: "function" as const, function: { name: "refund", parameters } }];
const producer = new Kafka({ brokers: ["localhost:9092"] }).producer();

async function publish(id: string, message: object, link = {}) {
  const data = { user, conversation: "refunds", messages: [message], ...link };
  const type = "conversations.add.v1";
  const event = { specversion: "1.0", type, tenant: "acme", source, id, data };
  const record = { key: user, value: JSON.stringify(event) };
  await producer.send({ topic: "memory.inbox", messages: [record] });
}

async function resume() {
  const id = encodeURIComponent(eventId.replaceAll("/", "%2F"));
  const path = `conversations/refunds/turns/${id}/regenerate`;
  for (;;) {
    const response = await fetch(`${MNEMOLOG_URL}/${path}`, {
      method: "POST",
      headers: { authorization: `Bearer ${MNEMOLOG_TOKEN}` },
      body: JSON.stringify({ user, source, window: 8000 }),
    });
    if (response.ok) return response.json();
    if (response.status < 503) throw new Error(await response.text());
    await setTimeout(1000); // The inbox or the log is behind.
  }
}

async function refund(questionId: string, body: string) {
  const headers = { "idempotency-key": `${questionId}/${JSON.parse(body).order}` };
  return (await fetch(PAYMENTS_URL!, { method: "POST", headers, body })).text();
}

async function answer() {
  await publish(eventId, { role: "user", content: question });
  for (let step = 0; step < 20; step++) {
    const turn = await resume();
    if (turn.answer) return turn.answer.withdrawn ? "Ask again." : turn.answer.text;

    const link = { question: turn.question.id, given: turn.given };
    for (const call of turn.calls) {
      const content = await refund(turn.question.id, call.arguments);
      const result = { role: "tool", tool_call_id: call.id, content };
      await publish(randomUUID(), result, link);
    }
    if (turn.calls.length === 0) {
      const request = { model: MODEL!, messages: turn.messages, tools };
      const reply = await new OpenAI().chat.completions.create(request);
      await publish(randomUUID(), reply, link);
    }
  }
  throw new Error("The model gave no answer.");
}

await producer.connect();
console.log(await answer().finally(() => producer.disconnect()));
