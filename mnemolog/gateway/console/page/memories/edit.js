/* Add, correct, pin, retire and restore a memory. */

import { makeIdempotencyKey, request } from "../frame/api.js";
import { openDialog } from "../frame/dialog.js";
import { h, showToast, userText } from "../frame/dom.js";
import { onErasure } from "../frame/feed.js";
import { shorten } from "../frame/format.js";
import { createForm, renderField } from "../frame/forms.js";
import { hooks, session } from "../frame/frame.js";
import { linkToMemory } from "./labels.js";

const createTextArea = (text = "") => h("textarea", { rows: 5, dir: "auto", required: true }, text);

function readText(field) {
  if (!field.value.trim()) throw new Error("A memory needs a text.");
  return field.value;
}

/** Report a write, and open its memory unless the user has closed the `dialog` and gone on meanwhile. */
function showSaved(memory, message, dialog = null) {
  showToast(message);
  if (dialog && !dialog.open) return;
  dialog?.close();
  history.pushState(null, "", linkToMemory(memory));
  hooks.show();
}

export function addMemory({ user = session.user, agent = session.agent ?? "assistant" } = {}) {
  const fields = {
    user: h("input", { type: "text", required: true }),
    agent: h("input", { type: "text", required: true, value: agent }),
    text: createTextArea(),
    pinned: h("input", { type: "checkbox" }),
  };
  const shownAgent = fields.agent.value; // a field drops line breaks
  let key = makeIdempotencyKey();
  const content = [
    h("h2", "Add a memory", user && [" about ", userText(user)]),
    !user && renderField("User", fields.user),
    renderField("Text", fields.text),
    renderField("Agent that gets it", fields.agent),
    h("label", fields.pinned, " Pin it, so that it is in every context"),
  ];
  const dialog = openDialog(
    "Add a memory",
    createForm(content, h("button.main", "Save"), async () => {
      const body = {
        user: user ?? fields.user.value.trim(),
        agent: fields.agent.value === shownAgent ? agent : fields.agent.value.trim(),
        text: readText(fields.text),
        pinned: fields.pinned.checked || undefined,
      };
      showSaved(await request("memories", { method: "POST", body, key, signal: null }), "Memory added", dialog);
    }),
  );
  dialog.addEventListener("input", () => {
    key = makeIdempotencyKey();
  });
}

export function correctMemory(memory) {
  const path = `memories/${memory.id}`;
  const field = createTextArea(memory.text);
  const shownText = field.value; // a field turns CRLF into LF
  let expected = memory.version;
  async function save() {
    const text = field.value === shownText ? memory.text : readText(field);
    try {
      return await request(path, { method: "PATCH", body: { text, expected }, signal: null });
    } catch (error) {
      if (![404, 409].includes(error.status)) throw error;
      const { memory: current } = await request(`${path}/origin`, { signal: dialog.signal });
      if (current.retired) throw new Error("This memory has been retired meanwhile. Restore it before you correct it.");
      if (current.version === expected) throw error;
      if (current.text === text) return current; // the response to an earlier attempt was lost
      expected = current.version;
      throw new Error(
        `Somebody has just changed this memory to “${shorten(current.text)}”. Save again to replace that.`,
      );
    }
  }
  const content = [
    h("h2", "Correct this memory"),
    renderField("Text", field),
    h("p.quiet.small", "The old text stays in the memory’s history. To remove it for good, erase the memory."),
  ];
  const dialog = openDialog(
    "Correct a memory",
    createForm(content, h("button.main", "Save"), async () => {
      if (field.value === shownText && expected === memory.version) showSaved(memory, "The text is unchanged", dialog);
      else showSaved(await save(), "Memory corrected", dialog);
    }),
  );
  function closeIfErased({ status }) {
    if (status !== 404) return;
    dialog.end();
    showToast("This memory has been erased meanwhile.");
  }
  onErasure(() => request(`${path}/origin`, { signal: dialog.signal }).catch(closeIfErased), dialog.signal);
}

export async function toggleRetired({ id, retired, version }) {
  const action = retired ? "restore" : "retire";
  try {
    showSaved(
      await request(`memories/${id}/${action}`, { method: "POST", body: { expected: version } }),
      `Memory ${action}d`,
    );
  } catch (error) {
    showToast(error.message);
  }
}

export async function togglePinned({ id, pinned, version }) {
  try {
    const memory = await request(`memories/${id}`, { method: "PATCH", body: { pinned: !pinned, expected: version } });
    showSaved(memory, pinned ? "Memory unpinned" : "Memory pinned: it is in every context");
  } catch (error) {
    showToast(error.message);
  }
}
