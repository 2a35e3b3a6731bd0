/* Keep a screen up to date. After a lost connection, the next one delivers what was missed. Hidden pages have no connection. */

import { BASE, ignoreMissing, isTransient, parseJson, readError, request } from "./api.js";
import { $ } from "./dom.js";
import { formatTime } from "./format.js";
import { hasRight, hooks } from "./frame.js";
import { getScreenSignal, unlessAborted, wait, waitUntilVisible } from "./scope.js";

const PAUSE = 1000;
const REFRESH_PAUSE = 200;
const POLL_PAUSE = 5000;
const LONGEST_POLL = 10_000;
const erasures = new EventTarget();

/** Say since when the screen has had no news from the server. With null, remove that notice. */
export function showLost(since) {
  if (since && !$("lost").hidden) return; // The first time stays.
  $("lost").hidden = !since;
  $("lost").textContent = since ? `No answer from the server since ${formatTime(since, "clock")}. This page may be out of date.` : "";
}

/** Return the place in the log where a feed begins. Call this before reading the data to show. */
export const fetchLogCursor = async () =>
  hasRight("auditor") ? (await request("audit/changes", { query: { limit: 1 } })).latest : null;

/** Return a value that changes with a user's data, or with anybody's. Call this before reading the data to show. */
export const fetchVersion = async (user, signal) => (await request("version", { query: { user }, signal })).version;

/** Return whether an entry erases something, or hides it until it is erased. */
export const isRemoval = ({ took, meaning }) => Boolean(took) || meaning?.action === "deleted";

/**
 * Follow the log from a place. A deletion passes every filter. So does an erasure, which has an entry for each item that it erases.
 * `onLost` gets the time since when the connection is lost, or null.
 */
export async function followLog(after, query, onEntries, { onLost = showLost, signal = getScreenSignal() } = {}) {
  let cursor = after;
  let lostSince = null;
  let connection = null;
  const url = new URL("audit/changes", BASE);
  for (const [name, value] of Object.entries(query)) if (value) url.searchParams.set(name, value);
  async function connect() {
    connection = new AbortController();
    const response = await fetch(url, {
      headers: { "X-Console": "1", Accept: "text/event-stream", "Last-Event-ID": cursor },
      credentials: "same-origin",
      cache: "no-store",
      signal: AbortSignal.any([signal, connection.signal]),
    });
    if (!response.ok) throw await readError(response);
    if (lostSince) {
      lostSince = null;
      onLost(null);
    }
    const lines = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ;) {
      const { done, value } = await unlessAborted(lines.read(), signal);
      if (done) return;
      const events = (rest + value).split("\n\n");
      rest = events.pop();
      const entries = [];
      for (const line of events.flatMap((event) => event.split("\n"))) {
        if (line.startsWith("data: ")) entries.push(parseJson(line.slice(6)));
        if (line.startsWith("id: ")) cursor = line.slice(4);
      }
      if (entries.length) onEntries(entries);
    }
  }
  document.addEventListener("visibilitychange", () => document.hidden && connection?.abort(), { signal });
  for (;;) {
    await waitUntilVisible(signal);
    try {
      await unlessAborted(connect(), signal);
    } catch (error) {
      // After a restore, the screen may show data that no longer exists, so it is loaded again.
      if (error.status === 401 || error.reason === "start-again") {
        hooks.show();
        return;
      }
      if (!document.hidden && !lostSince) {
        lostSince = Date.now();
        onLost(lostSince);
      }
      await wait(PAUSE, signal);
    }
  }
}

/** Call `listener` whenever the screen has been refreshed because its data was erased or changed. */
export const onErasure = (listener, signal = getScreenSignal()) => erasures.addEventListener("erasure", listener, { signal });

/**
 * Call `check` when a user's data, or anybody's, may have changed, until `signal` is aborted. This is for dialogs, which
 * may show more than the screen behind them watches. A check that fails or returns false is repeated.
 */
export async function watchChanges(check, signal, getUser = () => null) {
  const readVersion = () => fetchVersion(getUser(), signal).catch(() => null);
  let wake = () => {};
  let isWanted = false;
  onErasure(() => {
    isWanted = true;
    wake();
  }, signal);
  for (let checked = await readVersion(); ; ) {
    if (!isWanted) await new Promise((resolve) => wait(POLL_PAUSE, signal).then((wake = resolve)));
    await waitUntilVisible(signal);
    if (isWanted) checked = null;
    isWanted = false;
    const version = await readVersion();
    if (version !== checked && (await check().catch(() => false)) !== false) checked = version;
  }
}

/**
 * Call `onGone` if a source of some text disappears. `listSources` returns the ids of those that still exist.
 * Return a function that starts afresh, for when the text has changed.
 */
export function watchSources(listSources, onGone, signal, user = null) {
  const list = () => listSources().catch((error) => ignoreMissing(error) ?? []);
  let known;
  const restart = () => void (known = list().catch(() => []));
  async function check() {
    const started = known;
    const before = await started;
    const present = await list();
    if (known !== started) return false;
    const ids = new Set(present);
    known = present;
    if (before.some((id) => !ids.has(id))) onGone();
    return true;
  }
  restart();
  watchChanges(check, signal, () => user);
  return restart;
}

/** Return a function that asks for `reload` to be run. Runs never overlap, and a failed one is repeated. */
function createRefresher(reload) {
  let isWanted = false;
  let isRunning = false;
  return async () => {
    isWanted = true;
    if (isRunning) return;
    isRunning = true;
    for (let pause = REFRESH_PAUSE; isWanted; ) {
      await wait(pause);
      isWanted = false;
      const start = performance.now();
      try {
        await reload();
        erasures.dispatchEvent(new Event("erasure"));
      } catch (error) {
        // Any other error is shown by loading the whole screen, which also removes the old data.
        if (!isTransient(error)) {
          hooks.show();
          return;
        }
        isWanted = true;
      }
      pause = Math.max(PAUSE, performance.now() - start); // A long erasure must not keep the server busy with reloads.
    }
    isRunning = false;
  };
}

/**
 * Call `reload` when data on the screen may have been erased or changed. `cursor` is from `fetchLogCursor`.
 *
 * With the auditor right, `isAffected` is asked about each batch of entries that match `query` or remove something.
 * Without that right there is no feed, so the screen must pass `hasChanged`, which is polled.
 */
export async function watchErasures(cursor, reload, { query = { what: "erased" }, isAffected, hasChanged } = {}) {
  const refresh = createRefresher(reload);
  if (cursor !== null) followLog(cursor, query, (entries) => (isAffected?.(entries) ?? true) && refresh());
  if (!hasChanged) return;
  async function check() {
    if (document.hidden) return;
    const asked = Date.now();
    const answered = new AbortController();
    wait(LONGEST_POLL, AbortSignal.any([getScreenSignal(), answered.signal])).then(() => showLost(asked));
    // Null means that there was no answer. The reload reports any other error.
    const isChanged = await hasChanged().then(Boolean, (error) => (isTransient(error) ? null : true));
    answered.abort();
    showLost(isChanged === null ? asked : null);
    if (isChanged) refresh();
  }
  document.addEventListener("visibilitychange", check, { signal: getScreenSignal() });
  for (;;) {
    await wait(POLL_PAUSE);
    await check();
  }
}
