/* The Markdown that models commonly write, as elements that contain only text. HTML, links and images stay as they
   were written: nothing is loaded, and no label hides an address. Underscores stay too, as they are common in names. */

import { h } from "./dom.js";

const FENCE = /^\s*(`{3,}(?=[^`]*$)|~{3,})/;
const HEADING = /^#{1,6} +(?=\S)/;
const ITEM = /^( *)([-*+]|\d{1,9}[.)]) +(?=\S)/;
const QUOTE = /^> ?/;
const TABLE_ROW = /^\|.*\|\s*$/;
const TABLE_RULE = /^\|( *:?-+:? *\|)+\s*$/;
const MAX_INDENT = 12;
// Spans have a greatest length, so that a text full of unpaired marks takes linear time.
const SPAN =
  /(?<!`)(?<ticks>`{1,3})(?!`)(?<code>.{1,500}?)(?<!`)\k<ticks>(?!`)|(?<![\w*\\/])(?<stars>\*{1,3})(?![\s*])(?<stressed>.{1,500}?)(?<![\s*\\/])\k<stars>(?![\w*])/g;

export function renderMarkdown(text) {
  const lines = text.split(/\r?\n/);
  const blocks = [];
  for (let start = 0; start < lines.length; ) {
    const [block, end] = readBlock(lines, start);
    blocks.push(block);
    start = end;
  }
  return h("div.markdown", blocks);
}

/** Return a text on one line and without its marks, for a list or a link. */
export const stripMarkdown = (text) =>
  [...renderMarkdown(text).querySelectorAll("p, pre, li, th, td")]
    .map((block) => block.textContent)
    .join(" ")
    .replace(/\s+/g, " ")
    .trim() || text;

/** Return the block that begins at a line, and the number of the line after it. */
function readBlock(lines, start) {
  const line = lines[start];
  function findEnd(belongs) {
    let end = start + 1;
    while (end < lines.length && belongs(lines[end], end)) end += 1;
    return end;
  }
  function readWhile(belongs, render) {
    const end = findEnd(belongs);
    return [render(lines.slice(start, end)), end];
  }
  if (!line.trim()) return [null, start + 1];
  const fence = FENCE.exec(line)?.[1];
  if (fence) {
    const end = findEnd((next) => !(next.trim().startsWith(fence) && /^[`~]+$/.test(next.trim())));
    return [h("pre.code", { tabindex: 0 }, lines.slice(start + 1, end).join("\n")), end + 1];
  }
  if (HEADING.test(line)) return [renderText("p.heading", line.replace(HEADING, "")), start + 1];
  if (ITEM.test(line)) return readWhile((next) => ITEM.test(next), renderList);
  if (QUOTE.test(line)) return readWhile((next) => QUOTE.test(next), renderQuotation);
  if (beginsTable(lines, start)) return readWhile((next) => TABLE_ROW.test(next), renderTable);
  return readWhile(
    (next, n) => next.trim() && ![FENCE, HEADING, ITEM, QUOTE].some((mark) => mark.test(next)) && !beginsTable(lines, n),
    (paragraph) => renderText("p", paragraph.join("\n")),
  );
}

const beginsTable = (lines, n) => TABLE_ROW.test(lines[n]) && TABLE_RULE.test(lines[n + 1] ?? "");
const renderText = (name, text) => h(name, { dir: "auto" }, renderSpans(text));
const renderQuotation = (lines) => renderText("p.quotation", lines.map((line) => line.replace(QUOTE, "")).join("\n"));

/** Items keep their own numbers, and their signs, which may be a diff's: a record must not say what nobody wrote. */
function renderList(lines) {
  const items = lines.map((line) => {
    const [prefix, indent, marker] = ITEM.exec(line);
    return h(
      "li",
      { dir: "auto", css: { "margin-inline-start": `${Math.min(indent.length, MAX_INDENT)}ch` } },
      h("span.marker", marker === "*" ? "•" : marker, " "),
      h("span", renderSpans(line.slice(prefix.length))),
    );
  });
  return h("ul", items);
}

function renderTable([head, , ...rows]) {
  const splitCells = (line) => line.trim().slice(1, -1).split(/(?<!\\)\|/);
  const renderRow = (line, name) => h("tr", splitCells(line).map((cell) => renderText(name, cell.trim())));
  const body = rows.map((row) => renderRow(row, "td"));
  return h("div.scrolls", { tabindex: 0 }, h("table", renderRow(head, "th"), body));
}

function renderSpans(text) {
  const parts = [];
  let end = 0;
  for (const match of text.matchAll(SPAN)) {
    const { code, stars, stressed } = match.groups;
    const span = code ? h("code", code) : h(stars === "*" ? "em" : "strong", renderSpans(stressed));
    parts.push(text.slice(end, match.index), span);
    end = match.index + match[0].length;
  }
  return [parts, text.slice(end)];
}
