/* The time slider, with a mark for each change. It uses loaded data and sends no requests. */

import { fill, h } from "./dom.js";
import { formatLocal, formatTime } from "./format.js";
import { hooks, route, saveRoute } from "./frame.js";

const DAY = 86_400_000,
  MINUTE = 60_000,
  STEPS = 2000,
  LABELS = 6;
const MARGIN = 2000;
const LABEL_MINUTES = [1 / 60, 1 / 30, 1 / 12, 0.25, 0.5, 1, 2, 5, 15, 30, 60, 120, 360];

/** Return round times between two, with their labels: times of day for a short span, else dates. */
function chooseLabels(from, end) {
  const gap = (end - from) / LABELS;
  const minutes = LABEL_MINUTES.find((step) => step * MINUTE >= gap);
  const labels = [];
  const time = new Date(from);
  if (minutes < 1) time.setSeconds(0, 0);
  else time.setHours(minutes ? 0 : 24, 0, 0, 0);
  while (time < end - gap / 2) {
    const style = !minutes ? "day" : minutes < 1 ? "second" : "clock";
    if (time >= from) labels.push([time.getTime(), formatTime(time, style)]);
    if (minutes) time.setTime(time.getTime() + Math.round(minutes * MINUTE));
    else time.setDate(time.getDate() + Math.ceil(gap / DAY)); // not every day has 24 hours
  }
  return labels;
}

/** Return where the scale begins, and its length. It omits the idle time since the last entry, which would squeeze the marks. */
function measureScale(entries) {
  const length = entries.at(-1).at - entries[0].at;
  const margin = length * 0.02 + MARGIN;
  return { from: entries[0].at - margin, span: length + 2 * margin };
}

/** Return the scale's labels, and a mark for each entry that does not coincide with another. */
function renderScale(entries, { from, span }) {
  const place = (time) => ({ css: { left: `calc(6px + (100% - 12px) * ${((time - from) / span).toFixed(5)})` } });
  const styleOf = (entry) => (entry.erased ? ".erased" : entry.what.endsWith("-added") ? "" : ".changed");
  const distinct = new Map(entries.map((entry) => [Math.round(((entry.at - from) / span) * STEPS) + styleOf(entry), entry]));
  return [
    chooseLabels(from, from + span).map(([time, text]) => h("span.day", place(time), text)),
    [...distinct.values()].map((entry) => h(`span.tick${styleOf(entry)}`, place(entry.at))),
  ];
}

/** Create a slider, whose right end is the present. `update` gives it its entries, and leaves the controls in place. */
function createSlider(onMove, wanted = () => true) {
  let from, span;
  /** The times that a step can reach, each just before a change. */
  let stops = [];
  let stepping = Promise.resolve();
  const scale = h("div");
  const toggleField = (on) => {
    field.hidden = !on;
    label.hidden = on;
  };
  const label = h("button.link.small.num", {
    title: "Type a date and time",
    onclick: () => {
      field.value = formatLocal(route.at ?? Date.now());
      toggleField(true);
      field.focus();
    },
  });
  const field = h("input", {
    type: "datetime-local",
    step: 1,
    hidden: true,
    "aria-label": "As of which date and time",
    onblur: () => toggleField(false),
    onchange: () => {
      // The field has whole seconds, and what was written during that second belongs to it.
      if (field.value) moveTo(Date.parse(field.value) + 999);
    },
  });
  const slide = h("input", { type: "range", min: 0, max: STEPS, "aria-label": "As of when" });
  const set = () => {
    slide.value = route.at === null ? STEPS : Math.min(STEPS - 1, Math.round(((route.at - from) / span) * STEPS));
    label.textContent = route.at === null ? "Now" : `${formatTime(route.at, "week")}, ${formatTime(route.at, "second")}`;
    slide.setAttribute("aria-valuetext", label.textContent);
  };
  const moveTo = (time) => {
    route.at = time === null || time >= Date.now() ? null : time;
    saveRoute();
    set();
    return onMove();
  };
  const readSlider = () =>
    moveTo(Number(slide.value) === STEPS ? null : Math.round(from + (slide.value / STEPS) * span));
  // Search results need a request, so they follow only when the slider is released.
  slide.addEventListener("input", () => route.q || readSlider());
  slide.addEventListener("change", () => route.q && readSlider());
  function step(direction) {
    const at = route.at ?? Infinity;
    return moveTo(direction < 0 ? (stops.findLast((stop) => stop < at) ?? route.at) : (stops.find((stop) => stop > at) ?? null));
  }
  // A step waits for the one before it, which may still be loading the next stops.
  hooks.step = (direction) => (stepping = stepping.then(() => step(direction)));
  function update(entries) {
    ({ from, span } = measureScale(entries));
    stops = entries.filter(wanted).map((entry) => entry.at - 1);
    fill(scale, renderScale(entries, { from, span }));
    set();
  }
  const element = h(
    "div.time",
    h("div.track", scale, slide),
    h(
      "div.tools",
      { "data-repeats": true },
      label,
      field,
      h(
        "button.little",
        { onclick: () => hooks.step(-1), "aria-label": "Previous change", title: "Previous change  [" },
        "‹",
      ),
      h("button.little", { onclick: () => hooks.step(1), "aria-label": "Next change", title: "Next change  ]" }, "›"),
    ),
  );
  return { element, update };
}

const sliders = new WeakMap();

/**
 * Show a slider in `node` over entries of the log, oldest first. `wanted` selects those to step through, and `onMove` may
 * return a promise. Later calls for the same node only replace the entries, so the focus stays where it is.
 */
export function showSlider(node, entries, onMove, wanted) {
  if (!entries.length) {
    fill(node);
    return;
  }
  if (!sliders.has(node)) sliders.set(node, createSlider(onMove, wanted));
  const { element, update } = sliders.get(node);
  update(entries);
  if (!node.contains(element)) fill(node, element);
}
