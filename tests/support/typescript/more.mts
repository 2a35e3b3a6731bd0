// This continues examples/http_chat.mts and the program in docs/connect/http.md. The test compares what it prints.
import { jsonSchema, type LanguageModel, streamText, tool, type ToolSet } from "ai";

const path = { name: "edited" };
const first = unwrap(await memory.POST("/conversations/{name}/turns", {
  params: { path },
  body: { question: "Stopped?", window: 8000, pending: true },
}));
const second = unwrap(await memory.POST("/conversations/{name}/turns", {
  params: { path },
  body: { question: [{ type: "text", text: "Edited?" }], window: 8000, edits: first.question.id },
}));
const asChat: OpenAI.ChatCompletionMessageParam[] = [{ role: "system", content: second.system }, ...second.dialogue];
console.log(asChat.length, second.dialogue.at(-1)?.role);

type Part = Awaited<ReturnType<Extract<LanguageModel, { specificationVersion: "v3" }>["doStream"]>>["stream"] extends
  ReadableStream<infer P> ? P : never;
const usage = {
  inputTokens: { total: 1, noCache: 1, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 1, text: 1, reasoning: 0 },
};
const speak = (text: string): Part[] => [
  { type: "text-start", id: "t" }, { type: "text-delta", id: "t", delta: text }, { type: "text-end", id: "t" },
];
const scripted: LanguageModel = {
  specificationVersion: "v3", provider: "scripted", modelId: "any", supportedUrls: {},
  async doGenerate() {
    const finishReason = { unified: "stop", raw: "stop" } as const;
    return { content: [{ type: "text", text: "Green tea." }], finishReason, usage, warnings: [] };
  },
  async doStream({ prompt }) {
    const hasResult = prompt.at(-1)?.role === "tool";
    const call: Part = { type: "tool-call", toolCallId: "c1", toolName: "stock", input: '{"tea":"Assam"}' };
    const parts: Part[] = hasResult ? speak("Three tins.") : [...speak("Let me look. "), call];
    parts.push({ type: "finish", finishReason: { unified: hasResult ? "stop" : "tool-calls", raw: undefined }, usage });
    const stream = new ReadableStream<Part>({
      start(controller) {
        for (const part of parts) controller.enqueue(part);
        controller.close();
      },
    });
    return { stream, request: { body: prompt } };
  },
};
console.log((await chat(scripted, "Which tea is mild?")).text);

// A stream that ends after its call is a step, which offers the call unless the SDK has run it.
// With a further step of the SDK's own loop, it is the answer.
const inputSchema = jsonSchema<{ tea: string }>({ type: "object" });
const declared: ToolSet = { stock: tool({ inputSchema }) };
const executed: ToolSet = { stock: tool({ inputSchema, execute: async () => 3 }) };
for (const [tools, most] of [[declared, 1], [executed, 1], [executed, 2]] as const) {
  const begun = unwrap(await memory.POST("/conversations/{name}/turns", {
    params: { path },
    body: { question: "Any Assam?", instructions: "Be terse.", window: 8000 },
  }));
  const { fullStream } = streamText({
    model: scripted, system: begun.system, messages: begun.dialogue, tools,
    stopWhen: ({ steps }) => steps.length === most,
  });
  const events = [];
  for await (const event of fullStream) events.push(event);
  const stored = unwrap(await memory.POST("/conversations/{name}/turns/{id}/answer", {
    params: { path: { ...path, id: begun.question.id } },
    body: { answer: events, given: begun.given, texts: begun.texts },
  }));
  const calls = stored.calls?.map((call) => `${call.name}(${JSON.parse(call.arguments).tea})`);
  console.log(JSON.stringify([stored.text, calls, JSON.stringify(stored).includes("Be terse.")]));
}

const held: OpenAI.ChatCompletionMessageParam[] = [
  { role: "user", content: [{ type: "text", text: "Hello" }] },
  { role: "assistant", content: "Hi." },
];
for (const messages of [held, held.map((message, n) => ({ ...message, ref: `m${n}` }))]) {
  const { items } = unwrap(await memory.POST("/conversations/{name}/sync", {
    params: { path: { name: "held" } },
    body: { messages, store: messages !== held },
  }));
  console.log(items.map(({ state }) => state).join());
}

try {
  unwrap(await memory.DELETE("/conversations/{name}", { params: { path: { name: "unknown" } } }));
} catch (error) {
  console.log(String(error).includes("404"));
}

// The types are not so wide that they take anything.
// @ts-expect-error A turn's `window` is a number.
const wrong: paths["/conversations/{name}/turns"]["post"]["requestBody"] = { content: { "application/json": { question: "?", window: "wide" } } };
// @ts-expect-error The dialogue has no system message.
second.dialogue.push({ role: "system", content: "" });
