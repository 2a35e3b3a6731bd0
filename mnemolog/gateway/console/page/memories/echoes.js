/* What the plans of undo and erasure share: warnings, and the items among which a person chooses. */

import { h, userText } from "../frame/dom.js";

export const renderUser = (user) => h("span.chip", userText(user));

export const renderWarnings = (warnings) =>
  warnings.map((warning) => h("p.note.then", { role: "alert" }, "Note: ", userText(warning)));

export const renderSharedWords = (words) =>
  words.length > 0 && h("p.quiet.small", "Shared words:", words.map((word) => [" ", h("span.chip", userText(word))]));

/** Return an item with a box and its shared words. The box keeps the item's id in the set `chosen`, or out. */
export function renderChoice({ id, words }, content, chosen, onChoose = () => {}) {
  const onchange = ({ target }) => {
    if (target.checked) chosen.add(id);
    else chosen.delete(id);
    onChoose();
  };
  return h(
    "li.hit",
    h("label", h("input", { type: "checkbox", checked: chosen.has(id), onchange }), " ", content),
    renderSharedWords(words),
  );
}
