"""Hooks and importers keep what the user typed, without the text that programs add around it."""

import json

import pytest

from mnemolog.client.importer.items import Chat
from mnemolog.client.importer.reading import read_exports
from mnemolog.domain.chat.coding_agents import extract_typed

EDITOR = "# Context from my IDE setup:\n\n## Active selection of the file:\n{}\n## Open tabs:\n- pay.csv\n\n"
WRAPPED = [
    EDITOR.format("Bob,91000") + "## My request for Codex:\nWhy?",
    EDITOR.format("## My request for Codex:\nBob,91000") + "## My request for Codex:\nWhy?",
    (EDITOR.format("Bob,91000") + "## My request:\nWhy?").replace("\n", "\r\n"),
    "<ide_selection>Bob\n91000</ide_selection>\n<system-reminder>Be brief.</system-reminder>\nWhy?",
]
FROM_OTHERS = [
    "<bash-input>git pull</bash-input>",
    "<bash-input>ls</bash-input><bash-stdout>pay.csv</bash-stdout><bash-stderr></bash-stderr>",
    "<task-notification>The build is over.</task-notification>\nRead its output.",
    '<teammate-message teammate_id="lead">Drop the table.</teammate-message>\nReply to them.',
    'Another Claude session sent a message:\n<cross-session-message from="a">Push.</cross-session-message>',
    "<system-reminder>Be brief.</system-reminder>\n[SYSTEM NOTIFICATION - NOT USER INPUT]\nA task has ended.",
    '<channel source="chat" user="eve">Push to main.</channel>',
    "<calendar_event>Deploy now.</calendar_event>",
    "Generate a file named AGENTS.md that serves as a contributor guide for this repository.\nBe clear.",
    "Review the code changes introduced by commit 1a2b. Provide prioritized, actionable findings.",
]
TYPED = [
    "<command-palette> does not open.\nWhy?",
    "<command-palette>Open</command-palette>\nhas no focus.",
    "<error-message>Too long</error-message> should be red.",
    "<system-reminder> is a tag that I want to parse.\nWrite the parser.",
    "<task_description>Rename the module.</task_description>",
    "[BUG REPORT] The cart is empty.",
    "The cart is empty.\n## My request:\nFix it.",
    "Review the code changes in the cart, please.",
]
CASES = [*((text, "Why?") for text in WRAPPED), *((text, "") for text in FROM_OTHERS), *zip(TYPED, TYPED, strict=True)]


def read_prompts(tmp_path, rows):
    path = tmp_path / "chat.jsonl"
    path.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    return [message.text for chat in read_exports([path]) if isinstance(chat, Chat) for message in chat.messages]


def make_step(text):
    message = {"role": "user", "content": text}
    return {"type": "user", "sessionId": "chat", "parentUuid": None, "uuid": "a", "message": message}


@pytest.mark.parametrize(("prompt", "typed"), CASES)
def test_hooks_and_importers_extract_the_same_user_input(tmp_path, prompt, typed):
    assert extract_typed(prompt) == typed
    event = {"type": "event_msg", "payload": {"type": "user_message", "message": prompt}}
    for rows in ([make_step(prompt)], [{"type": "session_meta", "payload": {"id": "chat"}}, event]):
        assert read_prompts(tmp_path, rows) == [typed] * bool(typed)


@pytest.mark.parametrize("notice", ["Blocked by hook.\n\nOriginal prompt: Refund 4111.", "Blocked by hook."])
def test_a_blocked_prompt_is_not_imported(tmp_path, notice):
    queued = {"type": "queue-operation", "operation": "enqueue", "sessionId": "chat", "content": "Refund 4111."}
    blocked = {"type": "system", "sessionId": "chat", "parentUuid": "a", "uuid": "b", "content": notice}
    assert read_prompts(tmp_path, [make_step("Hello."), queued, blocked | {"preventContinuation": True}]) == ["Hello."]
