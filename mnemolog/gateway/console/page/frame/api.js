/* Send requests to the server. The session is a cookie that scripts cannot read. Other sites' pages cannot send `X-Console`. */

export const BASE = new URL("../../api/", import.meta.url);

/** An error response; `status` is 0 if the server could not be reached. */
export class ApiError extends Error {
  constructor(status, message, more = {}) {
    super(message);
    this.status = status;
    this.ways = more.ways ?? [];
    this.issuer = more.issuer;
    this.reason = more.reason;
  }
}

const NAME_IN_PATH = /^(?:people|sessions|conversations)\/([^/]+)/;

/** Send a request; `query` has its parameters, `body` is sent as JSON, `key` makes a repeat safe. Throws ApiError. */
export async function request(path, { method = "GET", query = {}, body, key } = {}) {
  const url = new URL(path, BASE);
  for (const [name, value] of Object.entries(query))
    if (value !== null && value !== undefined) url.searchParams.set(name, value);
  const headers = { "X-Console": "1", ...(body === undefined ? {} : { "Content-Type": "application/json" }) };
  if (key) headers["Idempotency-Key"] = key;
  const name = NAME_IN_PATH.exec(path)?.[1];
  if (name === "." || name === "..")
    throw new ApiError(400, `A browser cannot send the name “${name}”. Use the command line instead.`);
  if (name) headers["Mnemolog-Name"] = name; // The server refuses the request if a proxy has changed the name in the path.
  let response;
  try {
    response = await fetch(url, {
      method,
      headers,
      body: body === undefined ? undefined : JSON.stringify(body),
      credentials: "same-origin",
      cache: "no-store",
    });
  } catch {
    throw new ApiError(0, "The server does not answer.");
  }
  if (!response.ok) throw await readError(response);
  return parseJson(await response.text(), path.startsWith("audit/"));
}

const LONG_NUMBER = /[:,[]\s*-?\d{16}/;

/** Keep the digits of an integer that JavaScript would round, such as an id in an event's body, if the browser can. */
const keepDigits = (key, value, context) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) && context ? JSON.rawJSON(context.source) : value;

/** Return null for what is not JSON: a proxy may answer with HTML. */
export const parseJson = (text, exact = false) => {
  try {
    return text ? JSON.parse(text, exact && LONG_NUMBER.test(text) ? keepDigits : undefined) : null;
  } catch {
    return null;
  }
};

export const makeIdempotencyKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");
export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** Turn a 404 into null. */
export function ignoreMissing(error) {
  if (error.status !== 404) throw error;
  return null;
}

/** Return the reason in an error response. */
export async function readError(response) {
  const body = parseJson(await response.text());
  return new ApiError(
    response.status,
    body?.error?.message ?? body?.detail ?? `The server answered ${response.status}.`,
    body?.error ?? body ?? {},
  );
}

/** Read all pages of a list; `onPage` is called with the items so far. */
export async function readPages(path, query = {}, onPage = () => true) {
  const items = [];
  for (let after = null; ;) {
    const page = await request(path, { query: { ...query, limit: 1000, after } });
    items.push(...page.items);
    if (!onPage(items, page.next !== null) || page.next === null) return items;
    after = page.next;
  }
}

/** Return whether the server is ready. This needs no credential. */
export async function fetchHealth() {
  try {
    return await (await fetch(new URL("../../health/ready", BASE), { cache: "no-store" })).json();
  } catch {
    return { status: "away", reasons: { server: "it does not answer" } };
  }
}
