/* Add, correct, retire, restore and erase a memory. */

import { ignoreMissing, makeIdempotencyKey, request } from "../frame/api.js";
import { h, renderSection, showToast, userText } from "../frame/dom.js";
import { plural, shorten } from "../frame/format.js";
import { createForm, renderField, showResult } from "../frame/forms.js";
import { closePane, hasRight, hooks, openDialog, session } from "../frame/frame.js";
import { offerReceipt } from "../log/erasures.js";
import { linkToMemory } from "./details.js";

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
  };
  const shownAgent = fields.agent.value; // a field drops line breaks
  let key = makeIdempotencyKey();
  const content = [
    h("h2", "Add a memory", user && [" about ", userText(user)]),
    !user && renderField("Person", fields.user),
    renderField("Text", fields.text),
    renderField("Agent that gets it", fields.agent),
  ];
  const dialog = openDialog(
    "Add a memory",
    createForm(content, h("button.main", "Save"), async () => {
      const body = {
        user: user ?? fields.user.value.trim(),
        agent: fields.agent.value === shownAgent ? agent : fields.agent.value.trim(),
        text: fields.text.value,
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

export function eraseMemory({ memory, sources, replaced }) {
  const withSources = h("input", { type: "checkbox" });
  const renderText = ({ text }) => h("li.hit", userText(shorten(text)));
  const content = [
    h("h2", "Erase this memory?"),
    h("p.full", userText(shorten(memory.text))),
    renderSection("Also erased, because it replaced them", replaced.map(renderText)),
    sources.length > 0 &&
      h(
        "div.note",
        h("label", withSources, " Also erase the messages it was learned from"),
        h("ul", sources.map(renderText)),
        h(
          "p.quiet.small",
          "Otherwise agents can still find what was said. Erasing a message also erases the other memories learned from that part of the conversation.",
        ),
      ),
    h("p.quiet.small", "All its versions are erased; answers that repeated it stay. This cannot be undone."),
  ];
  const dialog = openDialog(
    "Erase a memory",
    createForm(content, h("button.danger.main", "Erase it"), async () => {
      // The memory goes first: erasing its messages would restore what it replaced.
      const messages = withSources.checked ? sources.map(({ id }) => `v1/messages(${id})`) : [];
      for (const path of [`memories/${memory.id}`, ...messages])
        await request(path, { method: "DELETE" }).catch(ignoreMissing);
      closePane();
      showResult(
        dialog,
        "Erased",
        h(
          "p",
          { role: "status" },
          "This memory",
          messages.length > 0 && ` and ${plural(messages.length, "message")}`,
          " can no longer be read or found.",
        ),
        hasRight("auditor") && offerReceipt(memory.id),
      );
    }),
  );
}
