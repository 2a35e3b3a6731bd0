"""A report of what an import found, added and skipped."""

from __future__ import annotations

from dataclasses import dataclass, field
from os.path import commonprefix
from pathlib import PurePath

from mnemolog.client.importer.items import Project, Skipped

MAX_LISTED = 100
_QUOTED_CHARACTERS = 200


@dataclass(slots=True)
class ImportReport:
    """The contents of an export, and how much of it is new.

    - `skipped` items had no visible text, and `undated` items were given the time of the import.
    - `kept` memories differ from the export because they were edited after an import. `retired` memories are no longer
      in the export.
    - `expired` memories and `private` conversations are omitted, as the export requests.
    - `failed` counts the `problems`. Lists stop at `MAX_LISTED` entries, but `notices` covers every shared memory that
      was kept or had a pin.
    - Spaces, sessions and events are DataRobot API objects from a user's mnemolog export.
    - `projects` lists the agents that receive coding agents' transcripts and memories.
    - `owners` maps the export's users to their agents.
    - `unread_documents` counts unsupported files by suffix.
    - `drafts` lists the shared pages that their site would not publish.
    - `shared_columns` lists the columns that reach prompts, for each shared table.
    """

    conversations: int = 0
    messages: int = 0
    new_messages: int = 0
    memories: int = 0
    new_memories: int = 0
    skipped: int = 0
    kept: int = 0
    undated: int = 0
    failed: int = 0
    problems: list[str] = field(default_factory=list)
    ignored_files: list[str] = field(default_factory=list)
    unknown_roles: list[str] = field(default_factory=list)
    expired: int = 0
    private: int = 0
    retired: int = 0
    notices: list[str] = field(default_factory=list)
    sessions: int = 0
    events: int = 0
    new_events: int = 0
    new_spaces: int = 0
    projects: list[str] = field(default_factory=list)
    owners: dict[str, list[str]] = field(default_factory=dict, compare=False, repr=False)
    unread_documents: dict[str, int] = field(default_factory=dict)
    drafts: list[str] = field(default_factory=list)
    shared_columns: dict[str, list[str]] = field(default_factory=dict, compare=False)

    def add_skipped(self, item: Skipped) -> None:
        """Count an item that is not a message or memory."""
        if item.cause == "document":
            suffix = PurePath(item.file).suffix.lower()
            self.unread_documents[suffix] = self.unread_documents.get(suffix, 0) + 1
            return

        if item.cause == "private":
            self.private += item.count
        else:
            self.skipped += item.count
        unknown_role = "" if item.cause == "no text" else item.role
        for name, names in ((item.file, self.ignored_files), (unknown_role, self.unknown_roles)):
            if name and name not in names and len(names) < MAX_LISTED:
                names.append(name)

    def add_problem(self, detail: str) -> None:
        """Count a skipped item."""
        self.failed += 1
        if self.failed <= MAX_LISTED:
            self.problems.append(detail)

    def add_kept(self, notice: str) -> None:
        """Report a shared memory that is kept even though the export differs."""
        self.kept += 1
        self.notices.append(notice)

    def add_shared_columns(self, file: str, columns: list[str]) -> None:
        """Record which columns of a table are included in shared memories."""
        self.shared_columns[file] = list(dict.fromkeys([*self.shared_columns.get(file, []), *columns]))

    def add_moved_pin(self, old_text: str, new_text: str) -> None:
        """Report a pin that moved to its rule's new wording."""
        old, new = quote_change(old_text, new_text)
        self.notices.append(f"the pinned {old} is retired; its pin moves to {new}")

    def add_project(self, project: Project) -> None:
        """Record a project that receives transcripts or memories."""
        if project.agent in self.projects or len(self.projects) == MAX_LISTED:
            return
        self.projects.append(project.agent)
        if project.is_guessed:
            self.notices.append(
                f"a project's folder is not on this machine, so its data goes to {project.agent}, which no hook reads."
                " Import it again with the --agent of that project"
            )


def quote(text: str) -> str:
    """Quote the start of a memory's text for a notice."""
    return repr(text if len(text) <= _QUOTED_CHARACTERS else f"{text[:_QUOTED_CHARACTERS]}…")


def quote_change(old: str, new: str) -> tuple[str, str]:
    """Quote two texts so that their first difference is visible, even if it is far from the start."""
    same = commonprefix([old, new])  # noqa: RUF071 -- texts, not paths
    if len(same) <= _QUOTED_CHARACTERS * 3 // 4:
        return quote(old), quote(new)
    beginning = same[: _QUOTED_CHARACTERS // 3]
    start = len(same) - _QUOTED_CHARACTERS // 4
    return quote(f"{beginning}…{old[start:]}"), quote(f"{beginning}…{new[start:]}")
