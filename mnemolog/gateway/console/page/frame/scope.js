/*
 * A screen owns its requests, timers and feeds. Each of them takes the screen's signal, unless it is given another, such
 * as a dialog's. Once the signal is aborted, they never return, so no code of a screen runs after it has been left.
 */

let screen = new AbortController();

export const getScreenSignal = () => screen.signal;

/** End the work of the current screen. Work that is started from now on belongs to the next one. */
export function leaveScreen() {
  screen.abort();
  screen = new AbortController();
}

/** Return a promise that settles like `work`, or never if the signal has been aborted by then. */
export const unlessAborted = (work, signal) => work.finally(() => signal?.aborted && new Promise(() => {}));

export const wait = (milliseconds, signal = screen.signal) =>
  unlessAborted(new Promise((resolve) => setTimeout(resolve, milliseconds)), signal);

export async function waitUntilVisible(signal = screen.signal) {
  while (document.hidden)
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true, signal }));
}

/** For work that replaces earlier work, such as a search: return a function that aborts its last signal and returns a new one. */
export function createRestarter(parent = screen.signal) {
  let current = null;
  return () => {
    current?.abort();
    current = new AbortController();
    return AbortSignal.any([parent, current.signal]);
  };
}
