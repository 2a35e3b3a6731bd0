/* Tables of any length: only the visible rows are created. */

import { h } from "./dom.js";

const HEAD = 32,
  HEIGHT = 36;

/**
 * Create a table. `draw` returns a row's cells, and `open` is called with the selected row. `end` asks for more data: near
 * the last row, and while a visible row `isPartial`.
 */
export function createTable(name, heads, rows, draw, open, end = () => {}) {
  const space = h("div.space"),
    body = h(
      "div.body",
      { role: "rowgroup", tabindex: -1 },
      h(
        "div.thead",
        { role: "row" },
        heads.map((one) => (one.setAttribute("role", "columnheader"), one)),
      ),
      space,
    );
  let shown = rows,
    chosen = 0;
  const choose = (row) => {
    chosen = Math.max(0, shown.indexOf(row));
    open(row);
  };
  const focus = () => space.querySelector(`[data-n="${chosen}"]`)?.focus({ preventScroll: true });
  const paint = () => {
    const from = Math.max(0, Math.floor(body.scrollTop / HEIGHT) - 8),
      to = Math.min(shown.length, from + Math.ceil(body.clientHeight / HEIGHT) + 16);
    const had = space.contains(document.activeElement);
    space.style.height = `${shown.length * HEIGHT}px`;
    space.replaceChildren(
      ...shown.slice(from, to).map((row, i) => {
        const n = from + i;
        return h(
          "div.line",
          {
            role: "row",
            "aria-rowindex": n + 2,
            tabindex: n === chosen ? 0 : -1,
            "data-n": n,
            css: { top: `${n * HEIGHT}px` },
            onclick: () => choose(row),
          },
          draw(row).map((cell) => (cell.setAttribute("role", "gridcell"), cell)),
        );
      }),
    );
    if (had) focus();
    const needsMore = to >= shown.length || shown.slice(from, to).some((row) => row.isPartial);
    if (needsMore && shown.length && body.clientHeight) end();
  };
  body.addEventListener("scroll", () => requestAnimationFrame(paint));
  body.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1, PageDown: 15, PageUp: -15, Home: -1e9, End: 1e9 }[event.key];
    if (event.key === "Enter" && shown[chosen]) {
      event.preventDefault();
      open(shown[chosen]);
    }
    if (!step || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    chosen = Math.max(0, Math.min(shown.length - 1, chosen + step));
    const top = chosen * HEIGHT;
    if (top < body.scrollTop) body.scrollTop = top;
    else if (top + HEIGHT > body.scrollTop + body.clientHeight - HEAD)
      body.scrollTop = top + HEIGHT + HEAD - body.clientHeight;
    paint();
    focus();
  });
  const whole = h(
    `div.many.${name}`,
    { role: "grid", "aria-label": name.split(".")[0], "aria-rowcount": rows.length + 1 },
    body,
  );
  new ResizeObserver(paint).observe(body);
  return {
    whole,
    body,
    set: (next, above = 0) => {
      shown = next;
      chosen = Math.min(chosen + above, Math.max(0, next.length - 1));
      whole.setAttribute("aria-rowcount", next.length + 1);
      paint();
    },
  };
}
