/* Add, correct, pin, retire and restore a memory. */

import { makeIdempotencyKey, request } from "../frame/api.js";
import { h, showToast, userText } from "../frame/dom.js";
import { shorten } from "../frame/format.js";
import { createForm, renderField } from "../frame/forms.js";
import { hooks, openDialog, session } from "../frame/frame.js";
import { linkToMemory } from "./labels.js";

const createTextArea = (text = "") => h("textarea", { rows: 5, dir: "auto", required: true }, text);

function showSaved(memory, message) {
  history.pushState(null, "", linkToMemory(memory));
  hooks.show();
  showToast(message);
}

export function addMemory({ user = session.user, agent = "assistant" } = {}) {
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
        text: fields.text.value,
        pinned: fields.pinned.checked || undefined,
      };
      showSaved(await request("memories", { method: "POST", body, key }), "Memory added");
      dialog.close();
    }),
  );
  dialog.addEventListener("input", () => {
    key = makeIdempotencyKey();
  });
}

export function correctMemory(memory) {
  const path = `memories/${memory.id}`;
  const field = createTextArea(memory.text);
  let expected = memory.version;
  async function save() {
    try {
      return await request(path, { method: "PATCH", body: { text: field.value, expected } });
    } catch (error) {
      if (error.status !== 409) throw error;
      const current = await request(path);
      if (current.version === expected) throw error;
      if (current.text === field.value) return current; // the response to an earlier attempt was lost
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
      showSaved(await save(), "Memory corrected");
      dialog.close();
    }),
  );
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
