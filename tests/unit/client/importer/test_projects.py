"""Coding agents' transcripts and notes are imported into their projects, with secrets masked."""

import json
import re
import shutil

import pytest

from mnemolog import Memory
from mnemolog.client.importer import Chat, ExportedMessage, import_items, read_exports
from mnemolog.settings.projects import name_project, switch_off

pytestmark = pytest.mark.unit
SECRET = "Zq7x9Lm2" + "Pw4Rt6Yb8Nc"
AT = "2026-03-30T10:00:0{}+00:00"


@pytest.fixture
def memory():
    with Memory(":memory:", model="hashing") as memory:
        yield memory


@pytest.fixture
def shop(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    (tmp_path / "my_shop-2" / ".git").mkdir(parents=True)
    return tmp_path / "my_shop-2"


@pytest.fixture
def kept(shop, tmp_path):
    """Create Claude Code's data folder for the `shop` project."""
    folder = tmp_path / ".claude" / "projects" / re.sub("[^A-Za-z0-9]", "-", str(shop))
    (folder / "memory").mkdir(parents=True)
    (folder / "memory" / "git.md").write_text(f"---\nname: git\n---\nForce-push with DB_PASS={SECRET} here.\n")
    return folder


def write_transcript(folder, cwd, *turns):
    steps = [
        {"type": role, "sessionId": "monday", "cwd": str(cwd), "uuid": str(n + 1), "parentUuid": str(n)}
        | {"timestamp": AT.format(n), "message": {"role": role, "content": text}}
        for n, (role, text) in enumerate(turns)
    ]
    (folder / "monday.jsonl").write_text("".join(f"{json.dumps(step)}\n" for step in steps))


def import_path(memory, path, **options):
    report = import_items(memory, read_exports([path]), user="local", **options)
    assert report.problems == []
    return report


def list_texts(memory, agent):
    talks = [talk for talk in memory.conversations(user="local") if talk.agent == agent]
    messages = [memory.conversation(talk.name, user="local", agent=agent).messages() for talk in talks]
    return [item.text for items in (memory.list(user="local", agent=agent), *messages) for item in items]


def test_all_of_claude_codes_files_for_a_project_are_imported_into_that_project(memory, shop, kept):
    write_transcript(kept, shop / "src", ("user", "Tidy the cart."))
    (kept / "monday" / "tool-results").mkdir(parents=True)
    (kept / "monday" / "tool-results" / "a.json").write_text('[{"type": "text", "text": "A fetched page."}]')
    assert import_path(memory, kept.parent).projects == [name_project(shop)]
    assert list_texts(memory, name_project(shop)) == ["Force-push with DB_PASS=[masked] here.", "Tidy the cart."]
    assert list_texts(memory, "assistant") == []
    report = import_path(memory, kept.parent)
    assert (report.new_memories, report.new_messages, report.retired) == (0, 0, 0)

    (kept / "memory" / "git.md").write_text("")
    assert import_path(memory, kept.parent).retired == 1


@pytest.mark.parametrize("was_blocked", [False, True])
def test_a_prompt_becomes_searchable_once_its_missed_answer_is_imported(memory, shop, kept, was_blocked):
    owner = {"user": "local", "agent": name_project(shop)}
    memory.conversation("monday", **owner).add("user", "Tidy the cart.", metadata={"mnemolog.pending": "a"})
    write_transcript(kept, shop, ("user", "Go on." if was_blocked else "Tidy the cart."), ("assistant", "Done."))
    import_path(memory, kept / "monday.jsonl")
    found = [hit.text for hit in memory.search_messages("tidy cart", **owner)]
    assert ("Tidy the cart." in found) is not was_blocked


@pytest.mark.parametrize("part", ["..", "memory", "memory/git.md", "../../../copy.zip"])
def test_notes_find_their_project_without_a_transcript(memory, shop, kept, part, tmp_path):
    shutil.make_archive(str(tmp_path / "copy"), "zip", kept.parent)
    import_path(memory, (kept / part).resolve())
    assert list_texts(memory, name_project(shop)) == ["Force-push with DB_PASS=[masked] here."]


def test_notes_of_a_missing_project_folder_are_not_imported_into_the_default_agent(memory, shop, kept):
    shutil.rmtree(shop)
    report = import_path(memory, kept.parent)
    assert "--agent" in report.notices[0]
    assert (len(list_texts(memory, report.projects[0])), list_texts(memory, "assistant")) == (1, [])


def test_a_path_from_another_operating_system_is_not_taken_for_the_current_project(memory, shop, tmp_path, monkeypatch):
    monkeypatch.chdir(shop)
    records = [
        {"type": "session_meta", "payload": {"id": "s", "cwd": r"C:\Users\ann\bank"}},
        {"type": "event_msg", "payload": {"type": "user_message", "message": "Count the money."}},
    ]
    (tmp_path / "rollout.jsonl").write_text("\n".join(map(json.dumps, records)))
    (agent,) = import_path(memory, tmp_path / "rollout.jsonl").projects
    assert agent.startswith("project:bank-")
    assert list_texts(memory, agent) == ["Count the money."]


def test_a_disabled_project_is_imported_only_if_an_agent_is_specified(memory, shop, kept):
    write_transcript(kept, shop, ("user", "Tidy the cart."))
    switch_off(shop)
    report = import_path(memory, kept.parent)
    assert (report.private, report.new_memories, report.new_messages) == (2, 0, 0)
    import_path(memory, kept.parent, agent="archive")
    assert list_texts(memory, "archive") == ["Force-push with DB_PASS=[masked] here.", "Tidy the cart."]


def test_reimporting_a_transcript_that_has_grown_adds_only_its_new_messages(memory, shop, kept):
    turns = [("user", "Tidy the cart."), ("assistant", "Let me look."), ("assistant", "It is tidy.")]
    for count in (1, 3):
        write_transcript(kept, shop, *turns[:count])
        import_path(memory, kept / "monday.jsonl")
    assert list_texts(memory, name_project(shop)) == [text for _, text in turns]


def test_messages_that_an_earlier_release_stored_in_the_general_memory_are_not_duplicated(memory, shop, kept):
    texts = {
        f"Why does DB_PASS={SECRET} fail?": f"Why does DB_PASS={SECRET} fail?",
        "The Set-Cookie: theme=dark header lacks SameSite.": "The Set-Cookie: theme=[masked]",
    }
    earlier = [ExportedMessage("user", text, AT.format(n)) for n, text in enumerate(texts.values())]
    import_items(memory, [Chat("monday", earlier)], user="local")
    import_path(memory, kept / "memory", agent="assistant")
    write_transcript(kept, shop, *(("user", text) for text in texts), ("assistant", "I see."))

    report = import_path(memory, kept.parent)
    assert list_texts(memory, name_project(shop)) == ["Force-push with DB_PASS=[masked] here.", "I see."]
    assert list_texts(memory, "assistant") == list(texts.values())
    assert "general memory" in report.notices[0]


RULE_TURNS = [
    *[("user", "remember: never force push"), ("assistant", "I will never force push.")],
    *[("user", "<task-notification>Done.</task-notification>"), ("assistant", "The push of the cart is done.")],
    *[("user", "remember:"), ("assistant", "Your rule: never force push.")],
    *[("user", "forget: force push"), ("assistant", "Let me see: force push."), ("assistant", "I may force push.")],
    ("user", "Push the footer."),
]


def test_turns_about_rules_are_imported_but_neither_pinned_nor_recalled(memory, shop, kept):
    write_transcript(kept, shop, *RULE_TURNS)
    report = import_path(memory, kept / "monday.jsonl")
    assert (report.new_messages, report.new_memories) == (9, 0)
    assert report.notices[0].startswith('found 1 prompt beginning with "remember:"')
    hits = memory.search_messages("never force push", user="local", agent=name_project(shop))
    assert {hit.text for hit in hits} == {"The push of the cart is done.", "Push the footer."}
    assert import_path(memory, kept / "monday.jsonl").notices == []


def test_import_does_not_add_rule_turns_that_the_hooks_skipped(memory, shop, kept):
    talk = memory.conversation("monday", user="local", agent=name_project(shop))
    for index in (0, 1, 3, 9):
        talk.add(*RULE_TURNS[index])
    write_transcript(kept, shop, *RULE_TURNS)
    assert import_path(memory, kept / "monday.jsonl").new_messages == 0


def test_a_transcript_of_a_deleted_work_tree_is_reported_and_can_be_sent_to_its_project(memory, shop, kept, tmp_path):
    write_transcript(kept, tmp_path / "trees" / "2", ("user", "Tidy the cart."))
    assert "--agent" in import_path(memory, kept / "monday.jsonl").notices[0]
    for new_count in (1, 0):
        report = import_path(memory, kept / "monday.jsonl", agent=name_project(shop))
        assert (report.new_messages, report.notices) == (new_count, [])
    assert list_texts(memory, name_project(shop)) == ["Tidy the cart."]


def test_a_deleted_work_tree_inside_its_repository_causes_no_warning(memory, shop, kept):
    write_transcript(kept, shop / ".claude" / "worktrees" / "2", ("user", "Tidy the cart."))
    report = import_path(memory, kept / "monday.jsonl")
    assert (report.projects, report.notices) == ([name_project(shop)], [])
