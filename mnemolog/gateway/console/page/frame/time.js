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

/** Create a slider over entries of the log; `wanted` selects those to step through. Its right end is the present. */
function createSlider(entries, onMove, wanted = () => true) {
  // The scale ends after the last entry, because the idle time since then would squeeze the marks together.
  const first = entries[0].at,
    last = entries.at(-1).at,
    margin = (last - first) * 0.02 + MARGIN;
  const from = first - margin,
    end = last + margin,
    span = end - from,
    place = (time) => `calc(6px + (100% - 12px) * ${((time - from) / span).toFixed(5)})`;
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
      if (field.value) moveTo(Date.parse(field.value));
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
    onMove();
  };
  const readSlider = () =>
    moveTo(Number(slide.value) === STEPS ? null : Math.round(from + (slide.value / STEPS) * span));
  // Search results need a request, so they follow only when the slider is released.
  slide.addEventListener("input", () => route.q || readSlider());
  slide.addEventListener("change", () => route.q && readSlider());
  hooks.step = (direction) => {
    const at = route.at ?? Infinity,
      times = entries.filter(wanted).map((entry) => entry.at - 1); // just before each change
    moveTo(direction < 0 ? (times.findLast((t) => t < at) ?? times[0] ?? null) : (times.find((t) => t > at) ?? null));
  };
  set();
  const styleOf = (entry) => (entry.erased ? ".erased" : entry.what.endsWith("-added") ? "" : ".changed");
  const distinct = new Map(
    entries.map((entry) => [Math.round(((entry.at - from) / span) * STEPS) + styleOf(entry), entry]),
  );
  const ticks = [...distinct.values()].map((entry) =>
    h(`span.tick${styleOf(entry)}`, { css: { left: place(entry.at) } }),
  );
  return h(
    "div.time",
    h(
      "div.track",
      chooseLabels(from, end).map(([time, text]) => h("span.day", { css: { left: place(time) } }, text)),
      ticks,
      slide,
    ),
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
}

/** Put a slider for these entries into `node`, unless the user is working with the one that is there. */
export function showSlider(node, entries, onMove, wanted) {
  if (!node.contains(document.activeElement)) fill(node, entries.length > 0 && createSlider(entries, onMove, wanted));
}
