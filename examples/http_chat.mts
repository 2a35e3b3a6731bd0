// A chat with tools over mnemolog's HTTP API, with types generated from /openapi.json.
// docs/connect/http.md shows how to generate the types and run this program.
import OpenAI from "openai";
import createClient from "openapi-fetch";
import type { components, paths } from "./mnemolog.js";

const memory = createClient<paths>({
  baseUrl: `${process.env.MNEMOLOG_URL}/for-user`,
  headers: {
    Authorization: `Bearer ${process.env.MNEMOLOG_TOKEN}`,
    "Mnemolog-User": encodeURIComponent("ann"),
  },
});
const model = new OpenAI();
const name = "wednesday";
const tools: OpenAI.ChatCompletionTool[] = [
  { type: "function", function: { name: "list_teas" } },
];

function unwrap<T>(result: { data?: T; error?: unknown; response: Response }) {
  if (!result.response.ok) throw new Error(JSON.stringify(result.error));
  return result.data as T;
}

async function askModel(messages: OpenAI.ChatCompletionMessageParam[]) {
  const request = { model: process.env.MODEL!, messages, tools };
  return await model.chat.completions.create(request);
}

/** Call the model until it answers, storing every reply and tool result. */
async function complete(turn: components["schemas"]["BegunTurn"]) {
  const { given, texts, replaces } = turn;
  const params = { path: { name, id: turn.question.id } };
  const messages: OpenAI.ChatCompletionMessageParam[] = [...turn.messages];
  for (;;) {
    const reply = await askModel(messages);
    const route = "/conversations/{name}/turns/{id}/answer";
    // The whole response says whether a call was cut off.
    const body = { answer: { ...reply }, given, texts };
    const stored = unwrap(replaces
      ? await memory.PUT(route, { params, body: { ...body, replaces } })
      : await memory.POST(route, { params, body }));
    const unfinished = stored.metadata?.["mnemolog.unfinished"];
    if (unfinished) throw new Error(`The model gave no answer: ${unfinished}`);
    // A call that follows a stop or an undo is withdrawn, and must not run.
    if (stored.withdrawn || !stored.calls?.length) return stored;
    messages.push(reply.choices[0].message);
    for (const call of stored.calls) {
      const content = "Assam, Sencha"; // Run the tool `call.name` here.
      messages.push({ role: "tool", tool_call_id: call.id, content });
      unwrap(await memory.POST("/conversations/{name}/turns/{id}/results", {
        params,
        body: { results: { [call.id]: content }, texts },
      }));
    }
  }
}

// Run a turn, then regenerate the answer.
const turn = unwrap(await memory.POST("/conversations/{name}/turns", {
  params: { path: { name } },
  body: { question: "Which teas are there?", instructions: "Be brief.", window: 8000 },
}));
console.log((await complete(turn)).text);

await complete(unwrap(await memory.POST("/conversations/{name}/turns/{id}/regenerate", {
  params: { path: { name, id: turn.question.id } },
  body: { instructions: "Be brief.", window: 8000 },
})));

// Page backwards through the conversation, then erase it.
let after: string | null = null;
do {
  const page: components["schemas"]["Talk"] = unwrap(
    await memory.GET("/conversations/{name}/messages", {
      params: { path: { name }, query: { order: "newest", limit: 1, after } },
    }),
  );
  for (const { role, text } of page.items) if (text) console.log(`${role}: ${text}`);
  after = page.next;
} while (after);

unwrap(await memory.DELETE("/conversations/{name}", { params: { path: { name } } }));
