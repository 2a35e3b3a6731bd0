/* Send requests to the server. The session is a cookie that scripts cannot read. Other sites' pages cannot send `X-Console`. */

import { getScreenSignal, unlessAborted } from "./scope.js";

const HEALTH_TIMEOUT = 10_000;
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

/** Return whether a request that failed may succeed if it is repeated. */
export const isTransient = (error) => error.status === 0 || error.status >= 429;

/**
 * Send a request; `query` has its parameters, `body` is sent as JSON, `key` makes a repeat safe. Throws ApiError.
 * It is cancelled with the screen, or with another `signal`. A write that must be finished and reported passes null.
 */
export const request = (path, { signal = getScreenSignal(), ...options } = {}) =>
  unlessAborted(send(path, options, signal), signal);

const MOST_STALLS = 10;

async function send(path, { method = "GET", query = {}, body, key }, signal, lastWaiting = null, stalls = 0) {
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
      signal,
    });
    if (response.ok) return parseJson(await response.text());
  } catch {
    throw new ApiError(0, "The server does not answer.");
  }
  const error = await readError(response.clone());
  // A plan waits for the workers to reach its cutoff. Keep asking for as long as they advance.
  const { cutoff, waiting } = (response.status === 503 && parseJson(await response.text())) || {};
  const hasAdvanced = cutoff !== body?.cutoff || waiting !== lastWaiting;
  if (!cutoff || (!hasAdvanced && stalls >= MOST_STALLS)) throw error;
  await new Promise((resolve) => setTimeout(resolve, 1_000));
  return send(path, { method, query, body: { ...body, cutoff }, key }, signal, waiting, hasAdvanced ? 0 : stalls + 1);
}

/** Matches a JSON number that may not fit a double, such as `: 0.12345678901234567890` or `[1e400`. */
const LONG_NUMBER = /[:,[]\s*-?(?:[\d.]{16}|[\d.]+e[+-]?\d{3})/i;
const listDigits = (number) => number.replace(/e.*|\D/gi, "").replace(/^0+|0+$/g, "");

/** Keep a number as it was written if JavaScript would round it. `JSON.stringify` writes it back unchanged. */
const keepDigits = (key, value, context) =>
  typeof value === "number" && context && listDigits(context.source) !== listDigits(String(value))
    ? JSON.rawJSON(context.source)
    : value;

/** Return null for what is not JSON: a proxy may answer with HTML. */
export const parseJson = (text) => {
  try {
    return text ? JSON.parse(text, LONG_NUMBER.test(text) ? keepDigits : undefined) : null;
  } catch {
    return null;
  }
};

export const makeIdempotencyKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

/** Turn a 404 into null. */
export function ignoreMissing(error) {
  if (error.status !== 404) throw error;
  return null;
}

/** Return the reason in an error response. Native routes answer with a problem (RFC 9457), and others with an `error`. */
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

/** Return the server's `checks` and its `verdict`, and when that was `checked`. This needs no credential. */
export async function fetchHealth() {
  const screen = getScreenSignal();
  const signal = AbortSignal.any([screen, AbortSignal.timeout(HEALTH_TIMEOUT)]);
  const reading = fetch(new URL("../../health/ready", BASE), { cache: "no-store", signal }).then((response) => response.json());
  const health = await unlessAborted(reading, screen).catch(() => null);
  const verdict = { status: "broken", headline: "The server does not answer", advice: "Check that it is running and reachable." };
  return { ...(health?.checks ? health : { verdict, checks: [] }), checked: Date.now() };
}
