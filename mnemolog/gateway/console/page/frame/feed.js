/* The live log. After a lost connection, the next one delivers what was missed. Hidden pages have no connection. */

import { ApiError, BASE, parseJson, readError, sleep } from "./api.js";
import { hooks } from "./frame.js";

const PAUSE = 1000;

/** The feed has an entry for each erased item. Screens only reload after an erasure, so one entry per fact is enough. */
function mergeErasures(entries) {
  return entries.filter((entry, index) => {
    const next = entries[index + 1];
    return next?.stream !== entry.stream || next.version !== entry.version;
  });
}

/** Follow the log from a place until the screen is closed. `onLost` gets the time since when the connection is lost, or null. */
export function followLog(after, query, onEntries, onLost = () => {}) {
  let at = after,
    lostSince = null,
    controller = null,
    stopped = false;
  const url = new URL("audit/changes", BASE);
  for (const [name, value] of Object.entries(query)) if (value) url.searchParams.set(name, value);
  async function connect() {
    controller = new AbortController();
    const response = await fetch(url, {
      headers: { "X-Console": "1", Accept: "text/event-stream", "Last-Event-ID": at },
      credentials: "same-origin",
      cache: "no-store",
      signal: controller.signal,
    });
    if (!response.ok) throw await readError(response);
    if (lostSince) {
      lostSince = null;
      onLost(null);
    }
    const lines = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ;) {
      const { done, value } = await lines.read();
      if (done) return;
      const events = (rest + value).split("\n\n");
      rest = events.pop();
      const entries = [];
      for (const event of events) {
        for (const line of event.split("\n")) {
          if (line.startsWith("data: ")) entries.push(parseJson(line.slice(6), true));
          if (line.startsWith("id: ")) at = line.slice(4);
        }
      }
      if (entries.length && !stopped) onEntries(mergeErasures(entries));
    }
  }
  async function run() {
    while (!stopped) {
      if (document.hidden) {
        await new Promise((resolve) => {
          document.addEventListener("visibilitychange", resolve, { once: true });
        });
        continue;
      }
      try {
        await connect();
      } catch (error) {
        if (stopped) return;
        // After a restore, the screen may show data that no longer exists, so it is loaded again.
        if (error instanceof ApiError && (error.status === 401 || error.reason === "start-again")) {
          hooks.show();
          return;
        }
        if (error instanceof ApiError && error.status < 429) throw error;
        if (!document.hidden && !lostSince) {
          lostSince = Date.now();
          onLost(lostSince);
        }
        await sleep(PAUSE);
      }
    }
  }
  const hide = () => {
    if (document.hidden) controller?.abort();
  };
  document.addEventListener("visibilitychange", hide);
  hooks.leave.push(() => {
    stopped = true;
    controller?.abort();
    document.removeEventListener("visibilitychange", hide);
  });
  run();
}
