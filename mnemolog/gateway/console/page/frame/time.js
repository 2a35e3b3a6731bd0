/* The time slider, with a mark for each change. It uses loaded data and sends no requests. */

import { h } from "./dom.js";
import { formatLocal, formatMoment, formatTime } from "./format.js";
import { hooks, route, saveRoute } from "./frame.js";

const DAY = 86_400_000,
  MINUTE = 60_000,
  STEPS = 2000,
  LABELS = 6;
const LABEL_MINUTES = [0.25, 0.5, 1, 2, 5, 15, 30, 60, 120, 360];

/** Return round times between two, with their labels: times of day for a short span, else dates. */
function chooseLabels(from, end) {
  const gap = (end - from) / LABELS;
  const minutes = LABEL_MINUTES.find((step) => step * MINUTE >= gap);
  const labels = [];
  const time = new Date(from);
  time.setHours(minutes ? 0 : 24, 0, 0, 0);
  while (time < end - gap / 2) {
    const style = !minutes ? "day" : minutes < 1 ? "second" : "clock";
    if (time >= from) labels.push([time.getTime(), formatTime(time, style)]);
    if (minutes) time.setTime(time.getTime() + minutes * MINUTE);
    else time.setDate(time.getDate() + Math.ceil(gap / DAY)); // not every day has 24 hours
  }
  return labels;
}

/** Create a slider over entries of the log; `wanted` selects those to step through. */
export function createSlider(entries, onMove, wanted = () => true) {
  const end = Date.now(),
    first = entries[0].at;
  const from = first - (end - first) * 0.015 - MINUTE,
    span = end - from,
    place = (time) => `calc(6px + (100% - 12px) * ${((time - from) / span).toFixed(5)})`;
  const toggleField = (on) => {
    field.hidden = !on;
    label.hidden = on;
  };
  const label = h("button.link.small.num", {
    title: "Type a date and time",
    onclick: () => {
      field.value = formatLocal(route.at ?? end).slice(0, 16);
      toggleField(true);
      field.focus();
    },
  });
  const field = h("input", {
    type: "datetime-local",
    hidden: true,
    "aria-label": "As of which date and time",
    onblur: () => toggleField(false),
    onchange: () => {
      if (field.value) moveTo(Date.parse(field.value));
    },
  });
  const slide = h("input", { type: "range", min: 0, max: STEPS, "aria-label": "As of when" });
  const set = () => {
    slide.value = route.at === null ? STEPS : Math.round(((route.at - from) / span) * STEPS);
    label.textContent = route.at === null ? "Now" : formatMoment(route.at);
    slide.setAttribute("aria-valuetext", label.textContent);
  };
  const moveTo = (time) => {
    route.at = time === null || time >= end ? null : time;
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
    const at = route.at ?? end,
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
