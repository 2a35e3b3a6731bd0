/* The keyboard shortcuts. */

import { openDialog, renderClose } from "./dialog.js";
import { $, h } from "./dom.js";
import { closePane, hooks, navigate, returnToNow, route } from "./frame.js";

export function showShortcuts() {
  const lines = [
    ["/", "search"],
    ["j  k", "next, previous line"],
    ["Enter", "open"],
    ["[  ]", "previous, next change in time"],
    ["n", "back to now"],
    ["Esc", "close details"],
    ["g p", "users"],
    ["g l", "log"],
    ["g e", "erasures"],
    ["g s", "system"],
    ["?", "this list"],
  ];
  openDialog(
    "Shortcuts",
    h(
      "div.card",
      h("h2", "Shortcuts"),
      h(
        "dl.facts",
        lines.map(([key, what]) => [
          h(
            "dt",
            key.split(/\s+/).map((one) => [h("kbd", one), " "]),
          ),
          h("dd", what),
        ]),
      ),
      h("div.end", renderClose("Close")),
    ),
  );
}

let afterG = false;
export function handleShortcut(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  const typing = event.target.matches?.("input:not([type=range]), select, textarea"),
    line = $("main").querySelector("[role=row][tabindex='0'], [role=option][tabindex='0']");
  const down = event.key === "ArrowDown" ? !typing || event.target.type === "search" : event.key === "j" && !typing;
  if (down && line && !event.target.closest?.("[role=row], [role=option], input[type=range]")) {
    event.preventDefault();
    line.focus();
    return;
  }
  if (event.key === "Escape") {
    if (typing) event.target.blur();
    else if (!$("pane").hidden) closePane();
    return;
  }
  if (typing || $("rail").hidden) return;
  const place = { p: "people", l: "log", e: "erasures", s: "system" }[event.key];
  if (afterG && place) {
    navigate([place], { at: null });
    afterG = false;
    return;
  }
  afterG = event.key === "g";
  if (event.key === "/") {
    event.preventDefault();
    const field = $("search") ?? $("filter");
    field?.focus();
    field?.select();
  }
  if (event.key === "[" || event.key === "]") hooks.step?.(event.key === "[" ? -1 : 1);
  if (event.key === "n" && route.at !== null) returnToNow();
  if (event.key === "?") showShortcuts();
}
