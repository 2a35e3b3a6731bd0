/* What the plans of undo and erasure share: the items among which a person chooses. */

import { h, userText } from "../frame/dom.js";

export const renderUser = (user) => h("span.chip", userText(user));

export const renderSharedWords = (words) =>
  words.length > 0 && h("p.quiet.small", "Shared words:", words.map((word) => [" ", h("span.chip", userText(word))]));

/** Return an item with a box and its shared words. `onTick` is told whether the box is ticked. */
export function renderChoice({ id, words }, content, checked, onTick) {
  const box = h("input", { type: "checkbox", checked, onchange: () => onTick(box.checked) });
  return h("li.hit", { "data-id": id }, h("label", box, " ", content), renderSharedWords(words));
}
