/* The differences between two texts, by words, also for scripts without spaces. */

import { h } from "./dom.js";
import { shorten } from "./format.js";

const CONTEXT = 24;
const MAX_CELLS = 250_000;
const segmenter = Intl.Segmenter ? new Intl.Segmenter(undefined, { granularity: "word" }) : null;
const splitWords = (text) =>
  segmenter ? Array.from(segmenter.segment(text), (one) => one.segment) : text.split(/(\s+)/);

/** Show what differs, with a few words around it. */
export function renderDiff(before, after) {
  const [a, b] = [before, after].map(splitWords);
  const shortest = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < shortest && a[head] === b[head]) head++;
  while (head + tail < shortest && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  [head, tail] = [head, tail].map((common) => Math.max(0, common - CONTEXT));
  const runs = alignWords(a.slice(head, a.length - tail), b.slice(head, b.length - tail));
  return h(
    "bdi",
    { dir: "auto" },
    head > 0 && "…",
    runs.map(([tag, text]) => (tag ? h(tag, shorten(text)) : text)),
    tail > 0 && "…",
  );
}

/** Return runs of kept, deleted and inserted words, by the longest common subsequence. */
function alignWords(a, b) {
  if (a.length * b.length > MAX_CELLS) return Object.entries({ del: a.join(""), ins: b.join("") });
  const best = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--)
    for (let j = b.length - 1; j >= 0; j--)
      best[i][j] = a[i] === b[j] ? best[i + 1][j + 1] + 1 : Math.max(best[i + 1][j], best[i][j + 1]);
  const runs = [];
  const add = (tag, text) => {
    if (runs.at(-1)?.[0] === tag) runs.at(-1)[1] += text;
    else runs.push([tag, text]);
  };
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    if (i < a.length && j < b.length && a[i] === b[j]) {
      add("", a[i++]);
      j++;
    } else if (i < a.length && (j === b.length || best[i + 1][j] >= best[i][j + 1])) add("del", a[i++]);
    else add("ins", b[j++]);
  }
  return runs;
}
