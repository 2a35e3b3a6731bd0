// Memory for Vercel's AI SDK 6, with any provider. Copy this file into your application,
// set MNEMOLOG_URL and MNEMOLOG_TOKEN, and call it once for each request:
//
//   const { model, tools } = await withMemory({ model: openai("gpt-5"), user, chat, question });
//   streamText({ model, tools, prompt: question, stopWhen: stepCountIs(10) });
//
// 1. The model gets the chat from mnemolog, and not from `messages`, so nothing undone or erased returns.
// 2. Recalled text goes to the model only. What the SDK returns for you to save has a note in its place.
// 3. A call is stored before it runs. It does not run if its reply is cut or withdrawn, or if it has a result.
// 4. Of two requests at once, as after a double click on a question or an approval, only one runs a tool.
//    The other may throw `NoAnswer` with the reason "overtaken". Send that request again to get the answer.
//
// To use your own tools, pass them as `tools`, and give the SDK the tools that `withMemory` returns.
// To retry within a day, pass the same `question` and `key`. A finished turn returns the stored answer.
// To continue after `needsApproval`, pass `resumes`. The call runs even if the user has sent another message since.
// To regenerate an answer, pass `regenerates`. To edit a question, pass `edits` and a new `key`.
import {
  jsonSchema,
  type JSONSchema7,
  type LanguageModelMiddleware,
  simulateReadableStream,
  type Tool,
  tool,
  type ToolSet,
  wrapLanguageModel,
} from "ai";

type Model = ReturnType<typeof wrapLanguageModel>;
type Prompt = Parameters<Model["doGenerate"]>[0]["prompt"];
type Reply = Awaited<ReturnType<Model["doGenerate"]>>;
type Part = Awaited<ReturnType<Model["doStream"]>>["stream"] extends ReadableStream<infer P> ? P : never;
type Call = Extract<Part, { type: "tool-call" }>;

export interface TurnOptions {
  /** Take it from your login. */
  user: string;
  chat: string;
  /** The user's words. Pass either this, `resumes` or `regenerates`. */
  question?: string;
  /** The `questionId` of the turn that goes on, as after an approval. It holds for weeks, and after later turns. */
  resumes?: string;
  /** The `questionId` of the turn whose answer is to be replaced. */
  regenerates?: string;
  /** The `questionId` of the turn that `question` replaces, with all later turns. */
  edits?: string;
  /** The idempotency key. A retry sends the same one, and so does the approval of a call in a regeneration. */
  key?: string;
  /** The most tokens for the chat so far. */
  window?: number;
  /** Options such as `timezone` and `where`, for the context and for each look-up. */
  filters?: Record<string, unknown>;
}

/** The turn has no answer that may be shown. `reason` is "cut", "refused", "failed", "withdrawn" or "overtaken". */
export class NoAnswer extends Error {
  readonly reason: string;

  constructor(reason: string) {
    super(`The turn has no answer: ${reason}`);
    this.reason = reason;
  }
}

/** Begin a turn. Return the model and the tools for one `generateText` or `streamText`. */
export async function withMemory<Tools extends ToolSet = {}>(options: TurnOptions & { model: Model; tools?: Tools }) {
  const turn = await Turn.begin(options);
  const [{ description, input_schema }] = turn.state.tools;
  const context = tool({
    description,
    inputSchema: jsonSchema<object>(input_schema),
    strict: false,
    execute: (input, { toolCallId }) => turn.lookUp(toolCallId, input),
  });
  const guarded = Object.entries<Tool>(options.tools ?? {}).map(([name, own]) => [name, guardTool(turn, own)]);

  return {
    model: wrapLanguageModel({ model: options.model, middleware: createMiddleware(turn) }),
    tools: { context, ...(Object.fromEntries(guarded) as Tools) },
    questionId: turn.state.question.id,
  };
}

// ---- mnemolog's side ----

interface Message {
  id: string;
  number: number;
  text: string;
  withdrawn: boolean;
  calls?: { id: string }[];
  metadata?: { "mnemolog.unfinished"?: string };
}

interface Sources {
  given: { id: string; version: number }[];
  texts: Record<string, string | null>;
}

interface TurnState extends Sources {
  question: Message;
  dialogue: { role: "user" | "assistant"; content: string }[];
  answer: Message | null;
  replaces: string[] | null;
  calls: { id: string }[];
  states: Record<string, string>;
  seen: number[];
  tools: [{ description: string; input_schema: JSONSchema7 }];
}

class Turn {
  state!: TurnState;
  /** The calls that are stored and have no result. */
  openCalls = new Set<string>();
  /** The calls of this request's replies. Those of earlier requests are in the dialogue. */
  readonly ownCalls = new Set<string>();
  /** The text that each look-up has found, by call id. Some models use an id again in a later reply. */
  readonly found = new Map<string, string[]>();
  readonly #options: TurnOptions & { key: string };
  /** Why this request must not go on. The SDK would hand an error within a tool to the model. */
  failure?: unknown;
  readonly #attemptId = crypto.randomUUID();
  #lastWrite: Promise<unknown> = Promise.resolve();

  private constructor(options: TurnOptions) {
    this.#options = { ...options, key: options.key ?? options.resumes ?? crypto.randomUUID() };
  }

  static async begin(options: TurnOptions) {
    // A missing name would become "undefined", which all such users would share.
    if (!options.user || !options.chat) throw new TypeError("withMemory needs a `user` and a `chat`");
    const turn = new Turn(options);
    await turn.load(options.resumes);
    return turn;
  }

  /** Read where the turn stands. Without its id, first store the question, unless this key has done so. */
  async load(questionId?: string) {
    const { question, edits, regenerates, window = 8000, filters } = this.#options;
    const prompt = { ...filters, window, tools: "anthropic" };
    if (regenerates) this.state = await this.#send("POST", [regenerates, "regenerate"], prompt);
    else if (questionId) this.state = await this.#resume(questionId, prompt);
    else this.state = await this.#send("POST", [], { ...prompt, question, edits });

    if (this.state.question.withdrawn || this.state.answer?.withdrawn) throw new NoAnswer("withdrawn");
    this.openCalls = new Set(this.state.calls.map((call) => call.id));
  }

  /** Read a stored turn. If it has an answer, keep that instead of replacing it. */
  async #resume(questionId: string, prompt: object): Promise<TurnState> {
    const state = await this.#send<TurnState>("POST", [questionId, "regenerate"], prompt);
    const answerId = state.replaces?.[0];
    const answer = answerId ? await this.#request<Message>("GET", ["messages", answerId]) : state.answer;
    return { ...state, answer, replaces: null, calls: answer ? [] : state.calls };
  }

  async storeReply(content: Reply["content"], { unified, raw }: Reply["finishReason"]) {
    const calls = content.filter((part) => part.type === "tool-call");
    const hasReason = unified !== "other" || raw !== undefined;
    const replacesAnswer = !calls.length && this.state.replaces?.length;
    if ((calls.length || replacesAnswer) && !hasReason) throw new NoAnswer("failed");
    if (replacesAnswer && unified === "length") throw new NoAnswer("cut");
    if (replacesAnswer && unified === "content-filter") throw new NoAnswer("refused");

    // The SDK folds the provider's rarer reasons into these two.
    const finishReason = unified === "stop" || unified === "other" ? raw : unified;
    const answer = { role: "assistant", content: content.filter((part) => part.type !== "file"), finishReason };
    const stored = await this.#sendReply(answer);

    const ending = stored.withdrawn ? "withdrawn" : stored.metadata?.["mnemolog.unfinished"];
    if (ending && ending !== "paused") throw new NoAnswer(ending);
    this.openCalls = new Set(stored.calls?.map((call) => call.id));
    for (const call of calls) this.ownCalls.add(call.toolCallId);
  }

  /** Record that a call waits for its approval, so that later prompts say that it has not run. */
  async wait(call: string) {
    await this.#sendReply("[wait]", { event: "wait", call });
  }

  /** Claim a call of an earlier request. Throws unless this request may run it. */
  async start(call: string) {
    if (Object.values(this.state.states).includes("resumed")) {
      // Another request has claimed it, and is still running or has crashed.
      await this.storeResult(call, GIVEN_UP);
      throw new Error(GIVEN_UP);
    }

    try {
      const note = await this.#sendReply("[start]", { event: "start", call });
      if (note.withdrawn) throw new NoAnswer("withdrawn");
    } catch (error) {
      this.failure = error;
      throw error;
    }
  }

  storeResult(callId: string, result: unknown) {
    return this.#enqueue(async () => {
      const body = { results: { [callId]: result ?? null }, texts: this.state.texts, whole: true };
      const { items } = await this.#send<{ items: Message[] }>("POST", [this.state.question.id, "results"], body);
      this.state.seen.push(items[0].number);
      this.openCalls.delete(callId);
    });
  }

  /** Run a call of the search tool, and return the stored note. */
  lookUp(call: string, input: object) {
    return this.#enqueue(async () => {
      type LookedUp = Sources & { context: { text: string }; result: Message };
      const { question, given, texts } = this.state;
      const body = { ...this.#options.filters, call, arguments: input, given, texts };
      const { context, result, ...sources } = await this.#send<LookedUp>("POST", [question.id, "look-ups"], body);

      this.state = { ...this.state, ...sources };
      this.state.seen.push(result.number);
      this.found.set(call, [...(this.found.get(call) ?? []), context.text]);
      this.openCalls.delete(call);
      return result.text;
    });
  }

  /** Store a reply, or a `note` in its place. mnemolog rejects it if another request is ahead. */
  #sendReply(answer: unknown, note?: { event: "wait" | "start"; call: string }) {
    return this.#enqueue(async () => {
      const { question, given, texts, replaces, seen } = this.state;
      const metadata = { "mnemolog.attempt": { id: this.#attemptId, seen, is_shown: true, ...note } };
      const body = { answer, given, texts, metadata, replaces: replaces ?? undefined };
      const stored = await this.#send<Message>(replaces ? "PUT" : "POST", [question.id, "answer"], body);

      const letsToolsRun = note?.event === "start" || stored.calls?.length;
      this.state.seen = letsToolsRun ? [stored.number] : [...seen, stored.number];
      return stored;
    });
  }

  /** The SDK runs tools in parallel, but each write must know of those before it. */
  #enqueue<Result>(write: () => Promise<Result>) {
    const result = this.#lastWrite.then(write);
    this.#lastWrite = result.catch(() => {}); // The caller gets the error.
    return result;
  }

  #send<Result>(method: string, route: string[], body: object) {
    return this.#request<Result>(method, ["conversations", this.#options.chat, "turns", ...route], body);
  }

  async #request<Result>(method: string, route: string[], body?: object): Promise<Result> {
    const { user, key, regenerates } = this.#options;
    const path = ["for-user", ...route].map(encodeURIComponent).join("/");
    const headers = {
      Authorization: `Bearer ${process.env.MNEMOLOG_TOKEN}`,
      "Content-Type": "application/json",
      "Idempotency-Key": key,
      "Mnemolog-User": encodeURIComponent(user),
    };

    const response = await fetch(`${process.env.MNEMOLOG_URL}/${path}`, { method, headers, body: JSON.stringify(body) });
    if (response.status === 409 && route.at(-1) === "answer") throw new NoAnswer("overtaken");
    if (response.status === 404 && route.at(-1) === "regenerate" && !regenerates) throw new NoAnswer("withdrawn");
    if (!response.ok) throw new Error(`mnemolog returned ${response.status}: ${await response.text()}`);
    return (await response.json()) as Result;
  }
}

// ---- the SDK's side ----

function createMiddleware(turn: Turn): LanguageModelMiddleware {
  return {
    specificationVersion: "v3",

    async transformParams({ params }) {
      if (turn.failure) throw turn.failure;
      await storeOtherResults(turn, params.prompt);
      const isResumed = turn.state.calls.length > 0 && turn.ownCalls.size === 0;
      if (isResumed) await turn.load(turn.state.question.id); // The dialogue then has the results of approved calls.
      return { ...params, prompt: buildPrompt(turn, params.prompt) };
    },

    // Both leave out `request`, whose body has the recalled text.
    async wrapGenerate({ doGenerate }) {
      if (turn.state.answer) return { ...REPLAYED, content: [{ type: "text", text: turn.state.answer.text }], warnings: [] };

      const reply = await doGenerate();
      await turn.storeReply(reply.content, reply.finishReason);
      return { ...reply, request: undefined };
    },

    async wrapStream({ doStream }) {
      if (turn.state.answer) return { stream: replayText(turn.state.answer.text) };

      const { stream, response } = await doStream();
      return { stream: stream.pipeThrough(storeStream(turn)), response };
    },
  };
}

/** Return the instructions, the chat as mnemolog has it, the question's files, and the steps of this request. */
function buildPrompt(turn: Turn, prompt: Prompt): Prompt {
  const instructions = prompt.filter((message) => message.role === "system");
  const question = prompt.filter((message) => message.role === "user").at(-1);
  const files = question?.content.filter((part) => part.type === "file") ?? [];
  const dialogue: Prompt = turn.state.dialogue.map(({ role, content }, place, all) => ({
    role,
    content: [{ type: "text", text: content }, ...(place === all.length - 1 ? files : [])],
  }));

  const replies = listReplies(prompt);
  const start = replies.findIndex(
    ({ role, content }) =>
      role === "assistant" && content.some((part) => part.type === "tool-call" && turn.ownCalls.has(part.toolCallId)),
  );
  const steps = start < 0 ? [] : replies.slice(start);
  const found = structuredClone(turn.found);
  return [...instructions, ...dialogue, ...steps.map((step) => showFound(found, step))];
}

/** Return the messages after the question. */
function listReplies(prompt: Prompt): Prompt {
  return prompt.slice(prompt.map((message) => message.role).lastIndexOf("user") + 1);
}

/** Move each look-up's text from `found` to the place of its note. No other result may pass for recalled text. */
function showFound(found: Turn["found"], step: Prompt[number]): Prompt[number] {
  if (step.role !== "tool") return step;

  const content = step.content.map((part) => {
    if (part.type !== "tool-result") return part;
    const isNote = part.toolName === "context" && part.output.type === "text";
    const value = isNote ? found.get(part.toolCallId)?.shift() : undefined;
    if (value !== undefined) return { ...part, output: { type: "text" as const, value } };
    return { ...part, output: JSON.parse(JSON.stringify(part.output).replace(/<(?=\s*\/?\s*recalled\b)/gi, "&lt;")) };
  });
  return { ...step, content };
}

/** Store the results that `guardTool` has not: errors, denials, and those of tools that run in the browser. */
async function storeOtherResults(turn: Turn, prompt: Prompt) {
  const parts = listReplies(prompt).flatMap((message) => (message.role === "tool" ? message.content : []));
  for (const part of parts.reverse()) {
    if (part.type !== "tool-result" || !turn.openCalls.has(part.toolCallId)) continue;
    const { output } = part;
    await turn.storeResult(part.toolCallId, output.type === "text" || output.type === "json" ? output.value : output);
  }
}

/** Let a tool run only for an open call, since the SDK runs an approved call as often as the approval is sent. */
function guardTool(turn: Turn, own: Tool): Tool {
  const { execute, needsApproval } = own;
  if (!execute) return own;

  type Options = Parameters<typeof execute>[1];
  const run = (input: unknown, options: Options) => {
    const running = execute.call(own, input, options);
    if (own.toModelOutput || running?.[Symbol.asyncIterator]) return running; // Only the next prompt has its result.
    return Promise.resolve(running).then(async (result) => {
      // An error here would tell the model that the tool has failed. The next prompt stores the result, or throws.
      await turn.storeResult(options.toolCallId, result).catch(console.error);
      return result;
    });
  };

  const resume = async (input: unknown, options: Options) => {
    await turn.start(options.toolCallId);
    let result = await run(input, options);
    // The SDK takes no stream of progress from a promise, so only its last value counts.
    if (result?.[Symbol.asyncIterator]) for await (const value of result) result = value;
    return result;
  };

  return {
    ...own,
    async needsApproval(input, options) {
      const mustWait = typeof needsApproval === "function" ? await needsApproval(input, options) : needsApproval;
      if (mustWait && turn.ownCalls.has(options.toolCallId)) await turn.wait(options.toolCallId);
      return Boolean(mustWait);
    },
    execute(input, options) {
      if (!turn.openCalls.has(options.toolCallId)) throw new Error("Not run: this call has run, or was called off.");
      return turn.ownCalls.has(options.toolCallId) ? run(input, options) : resume(input, options);
    },
  };
}

/** Pass a reply's words on at once, and its calls only once the reply is stored. */
function storeStream(turn: Turn) {
  const calls = new Map<string, Call>();
  const held: Part[] = [];
  let text = "";
  let reason: Reply["finishReason"] | undefined;

  return new TransformStream<Part, Part>({
    transform(part, output) {
      if (part.type === "text-delta") text += part.delta;
      if (part.type === "error") reason = BROKEN;
      if (part.type === "finish") reason ??= part.finishReason;
      if (part.type === "tool-call") calls.set(part.toolCallId, part);
      if (part.type === "tool-input-start") {
        // A call that is cut off may never get its `tool-call`.
        const { id, toolName, providerExecuted } = part;
        calls.set(id, { type: "tool-call", toolCallId: id, toolName, providerExecuted, input: "" });
      }

      const isOwnCall = part.type === "tool-call" && !part.providerExecuted;
      if (held.length || isOwnCall || part.type === "finish") held.push(part);
      else output.enqueue(part);
    },

    async flush(output) {
      try {
        await turn.storeReply([{ type: "text", text }, ...calls.values()], reason ?? BROKEN);
        for (const part of held) output.enqueue(part);
      } catch (error) {
        output.enqueue({ type: "error", error });
      }
    },
  });
}

function replayText(text: string) {
  const chunks: Part[] = [
    { type: "text-start", id: "answer" },
    { type: "text-delta", id: "answer", delta: text },
    { type: "text-end", id: "answer" },
    { type: "finish", ...REPLAYED },
  ];
  return simulateReadableStream({ chunks });
}

/** mnemolog lets a real result replace exactly this text. */
const GIVEN_UP = "outcome unknown: this call may have taken effect, so it is not run again. Tell the user.";
const BROKEN = { unified: "error", raw: undefined } as const;
const REPLAYED = {
  finishReason: { unified: "stop", raw: undefined },
  usage: {
    inputTokens: { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 },
    outputTokens: { total: 0, text: 0, reasoning: 0 },
  },
} as const;
