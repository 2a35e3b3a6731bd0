"""Claude's memory tool, with its files stored in mnemolog.

    from anthropic import Anthropic
    from mnemolog.integrations.anthropic import MnemologMemoryTool

    runner = Anthropic().beta.messages.tool_runner(..., tools=[MnemologMemoryTool("./memory", user="ann")])

1. Each file is a memory, keyed by its path (`/memories/…`). Other agents can search it, and its history keeps earlier
   versions.
2. If a file has changed since Claude read it, a write is rejected, and Claude is told so.
3. A directory only exists while it contains files. Renaming a file creates a new memory with its own history.
4. Responses use the wording in Anthropic's documentation, which Claude is familiar with.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Sequence
from itertools import islice
from typing import Any

from anthropic.lib.tools import BetaAbstractMemoryTool, BetaAsyncAbstractMemoryTool, ToolError

from mnemolog.client import AsyncMemory, Conflict, Entry, Memory, MnemologError
from mnemolog.integrations._shared import find_by_key, iter_entries, open_memory, remove_entry, run_blocking

_ROOT = "/memories"
_EMPTY = "(an empty file)"
"""A placeholder for empty files, because a memory cannot be empty."""
_LISTED_DEPTH, _KIB_BYTES = 2, 1_024
_MAX_VIEW_CHARACTERS = 16_000
"""Claude expects longer views to be truncated to this length."""
_MAX_OCCURRENCES = 50


class AsyncMnemologMemoryTool(BetaAsyncAbstractMemoryTool):
    """A per-user memory tool for `AsyncAnthropic`, backed by a data folder or server.

    Use `MnemologMemoryTool` with the synchronous `Anthropic` client. Each file is stored as a versioned memory, keyed
    by path. If another writer changes a file, Claude must view it again before editing it.
    """

    def __init__(
        self,
        memory: Memory | AsyncMemory | str | os.PathLike[str] | None = None,
        *,
        user: str,
        token: str | None = None,
        agent: str = "assistant",
        cache_control: Any = None,
        retire: bool = False,
    ) -> None:
        """`user` owns the files. With `retire`, deleted files can be restored. `cache_control` is passed to the SDK.

        `memory` is a data folder, a server URL, or a client that you close yourself. The defaults come from
        MNEMOLOG_URL and MNEMOLOG_TOKEN. Raises the same errors as `AsyncMemory`.
        """
        super().__init__(cache_control=cache_control)
        self._memory, self._owns_memory = open_memory(memory, token)
        self._user = user
        self._agent = agent
        self._retire = retire
        self._seen_hashes: dict[str | None, int] = {}
        """A hash of the text that Claude last viewed or wrote, by path."""

    async def execute(self, command: Any) -> Any:
        """Run a command from Claude. Raises ToolError with a message for Claude."""
        try:
            return await super().execute(command)
        except Conflict:
            message = "the file has changed since you viewed it, so your edit was not applied; view it before you retry"
            raise ToolError(message) from None
        except MnemologError as error:
            raise ToolError(str(error)) from error

    async def view(self, command: Any) -> str:
        """Return a file's numbered lines, or a directory listing."""
        path = _parse_path(command.path)
        file = await self._find_file(path)
        if file is None:
            return await self._view_directory(path)

        lines = _get_text(file).split("\n")
        self._seen_hashes[path] = hash(_get_text(file))
        # `view_range` counts lines from 1 and includes its end. An end of -1 means the last line.
        first, last = command.view_range if len(command.view_range or ()) == 2 else (1, -1)  # noqa: PLR2004 -- a pair
        numbered_lines = _number_lines(lines, max(1, first), len(lines) if last == -1 else last)
        return f"Here's the content of {path} with line numbers:\n{numbered_lines}"

    async def create(self, command: Any) -> str:
        """Create a file. Raises ToolError if the path exists."""
        path = _parse_path(command.path)
        if path == _ROOT or await self._find_file(path) is not None or await self._list_files(path):
            message = f"File {path} already exists: change it, or take another name"
            raise ToolError(message)
        await self._check_directory(path)
        await self._write(path, command.file_text)
        return f"File created successfully at: {path}"

    async def str_replace(self, command: Any) -> str:
        """Replace text in a file. Raises ToolError unless the text occurs exactly once."""
        path, file = await self._open_for_edit(command.path)
        old = command.old_str
        new = command.new_str or ""
        text = _get_text(file)

        offsets = [occurrence.start() for occurrence in islice(re.finditer(re.escape(old), text), _MAX_OCCURRENCES)]
        if not offsets:
            message = f"No replacement was performed, old_str `{old}` did not appear verbatim in {path}."
            raise ToolError(message)
        line_numbers = [text.count("\n", 0, offset) + 1 for offset in offsets]
        if len(offsets) > 1:
            message = (
                f"No replacement was performed. Multiple occurrences of old_str `{old}` in lines: "
                f"{', '.join(map(str, line_numbers))}. Please ensure it is unique"
            )
            raise ToolError(message)

        new_text = text.replace(old, new)
        await self._write(path, new_text, file)
        snippet = _number_lines(
            new_text.split("\n"), max(1, line_numbers[0] - 2), line_numbers[0] + new.count("\n") + 2
        )
        return (
            f"The memory file has been edited. Here is the snippet showing the change (with line numbers):\n{snippet}"
        )

    async def insert(self, command: Any) -> str:
        """Insert text after the given line number, or at the beginning for 0.

        Raises ToolError if there is no such line.
        """
        path, file = await self._open_for_edit(command.path)
        lines = _get_text(file).removesuffix("\n").split("\n") if _get_text(file) else []
        if not 0 <= command.insert_line <= len(lines):
            message = (
                f"Invalid `insert_line` parameter: {command.insert_line}. "
                f"It should be within the range [0, {len(lines)}]."
            )
            raise ToolError(message)

        lines.insert(command.insert_line, command.insert_text.rstrip("\n"))
        await self._write(path, "\n".join(lines).removesuffix("\n") + "\n", file)
        return f"The file {path} has been edited."

    async def delete(self, command: Any) -> str:
        """Erase a file, or all files in a directory.

        Raises ToolError for the root, or if a file has changed since the model saw it.
        """
        path = _parse_path(command.path)
        if path == _ROOT:
            message = f"{_ROOT} itself cannot be deleted: name the files or directories below it"
            raise ToolError(message)
        files = await self._find_files(path)
        for file in files:
            self._check_unchanged(file)
        await self._remove(files)
        return f"Successfully deleted {path}"

    async def rename(self, command: Any) -> str:
        """Rename a file or directory.

        Raises ToolError if the destination exists or lies inside the source, or if either is the root.
        """
        old_path = _parse_path(command.old_path)
        new_path = _parse_path(command.new_path)
        files = await self._find_files(old_path)
        if _ROOT in {old_path, new_path} or f"{new_path}/".startswith(f"{old_path}/"):
            message = f"{old_path} cannot become {new_path}"
            raise ToolError(message)
        if await self._find_file(new_path) is not None or await self._list_files(new_path):
            message = f"The destination {new_path} already exists: take another name"
            raise ToolError(message)
        await self._check_directory(new_path)

        for file in files:  # Copy all files before deleting any, so that an interruption can't lose data.
            path = new_path + str(file.key)[len(old_path) :]
            await self._memory.add(
                file.text, user=self._user, agent=self._agent, key=path, metadata=file.metadata, expected=0
            )
            self._seen_hashes[path] = self._seen_hashes.get(file.key, hash(_get_text(file)))
        await self._remove(files)
        return f"Successfully renamed {old_path} to {new_path}"

    async def clear_all_memory(self) -> str:
        """Erase all of this user's files."""
        await self._remove(await self._list_files(_ROOT))
        return "All memory cleared"

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        if self._owns_memory:
            await self._memory.close()

    async def _view_directory(self, path: str) -> str:
        """List the files and subdirectories below a path, with their sizes. Raises ToolError if it is missing."""
        files = await self._list_files(path)
        if not files and path != _ROOT:
            raise _make_missing_path_error(path)

        # Add each file's size to its listed parent directories. Subdirectory names end with a slash.
        sizes: dict[str, int] = {path: 0}
        for file in files:
            size = len(_get_text(file).encode())
            parts = str(file.key)[len(path) + 1 :].split("/")
            sizes[path] += size
            for depth in range(1, min(len(parts), _LISTED_DEPTH) + 1):
                name = "/".join([path, *parts[:depth]]) + ("/" if depth < len(parts) else "")
                sizes[name] = sizes.get(name, 0) + size

        header = f"Here're the files and directories up to {_LISTED_DEPTH} levels deep in {path}:"
        lines = [header, *(f"{_format_size(size)}\t{name}" for name, size in sorted(sizes.items()))]
        return _cut_view("\n".join(lines), f"There are {len(files)} files; view a directory below this one.")

    async def _find_files(self, path: str) -> Sequence[Entry]:
        """Return the file at this path, or all files in this directory. Raises ToolError if there are none."""
        file = await self._find_file(path)
        files = await self._list_files(path) if file is None else [file]
        if not files:
            raise _make_missing_path_error(path)
        return files

    async def _open_for_edit(self, raw_path: str) -> tuple[str, Entry]:
        path = _parse_path(raw_path)
        file = await self._find_file(path)
        if file is None:
            raise _make_missing_path_error(path)
        self._check_unchanged(file)
        return path, file

    def _check_unchanged(self, file: Entry) -> None:
        """Raise ToolError if a file has changed since Claude last saw it. Unseen files are not checked."""
        if self._seen_hashes.get(file.key) not in {None, hash(_get_text(file))}:
            message = f"Somebody else has changed {file.key} meanwhile. Nothing was done: view it before you retry"
            raise ToolError(message)

    async def _check_directory(self, path: str) -> None:
        """Raise ToolError if a parent directory of `path` is a file, since files below it could not be listed."""
        while (path := posixpath.dirname(path)) != _ROOT:
            if await self._find_file(path) is not None:
                message = f"{path} is a file, not a directory: take another name"
                raise ToolError(message)

    async def _find_file(self, path: str) -> Entry | None:
        return await find_by_key(self._memory, self._user, self._agent, path)

    async def _list_files(self, path: str) -> list[Entry]:
        entries = iter_entries(self._memory, self._user, self._agent)
        return [entry async for entry in entries if (entry.key or "").startswith(f"{path}/")]

    async def _write(self, path: str, text: str, old: Entry | None = None) -> None:
        """Store a file. Raises Conflict if it has changed since `old` was read, or if a new file already exists."""
        metadata = {name: value for name, value in old.metadata.items() if name != "empty"} if old else {}
        await self._memory.add(
            text or _EMPTY,
            user=self._user,
            agent=self._agent,
            key=path,
            metadata=metadata if text else {**metadata, "empty": True},
            expected=old.version if old else 0,
        )
        self._seen_hashes[path] = hash(text)

    async def _remove(self, files: Sequence[Entry]) -> None:
        for file in files:
            await remove_entry(self._memory, file, retire=self._retire)
            self._seen_hashes.pop(file.key, None)


class MnemologMemoryTool(BetaAbstractMemoryTool):
    """The memory tool for `Anthropic`."""

    def __init__(
        self,
        memory: Memory | AsyncMemory | str | os.PathLike[str] | None = None,
        *,
        user: str,
        token: str | None = None,
        agent: str = "assistant",
        cache_control: Any = None,
        retire: bool = False,
    ) -> None:
        """See `AsyncMnemologMemoryTool`."""
        super().__init__(cache_control=cache_control)
        self._tool = AsyncMnemologMemoryTool(memory, user=user, token=token, agent=agent, retire=retire)

    def execute(self, command: Any) -> Any:
        """Run a command from Claude. Raises ToolError with a message for Claude."""
        return run_blocking(self._tool.execute(command))

    view = create = str_replace = insert = delete = rename = execute

    def clear_all_memory(self) -> str:
        """Erase all of this user's files."""
        return str(run_blocking(self._tool.clear_all_memory()))

    def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        run_blocking(self._tool.close())


def _parse_path(raw_path: str) -> str:
    """Return the normalized path. Raises ToolError if it is outside `/memories` or contains `..`."""
    path = posixpath.normpath(raw_path) if raw_path else raw_path
    if f"{path}/".startswith(f"{_ROOT}/") and ".." not in raw_path.split("/"):
        return path
    message = f"Path must start with {_ROOT}, got: {raw_path}"
    raise ToolError(message)


def _make_missing_path_error(path: str) -> ToolError:
    return ToolError(f"The path {path} does not exist. Please provide a valid path.")


def _format_size(size: int) -> str:
    return f"{size}B" if size < _KIB_BYTES else f"{size / _KIB_BYTES:.1f}K"


def _get_text(file: Entry) -> str:
    return "" if file.metadata.get("empty") and file.text == _EMPTY else file.text


def _number_lines(lines: Sequence[str], first: int, last: int) -> str:
    view = "\n".join(f"{number:>6}\t{line}" for number, line in enumerate(lines[first - 1 : last], first))
    return _cut_view(view, f"The file has {len(lines)} lines; use view_range to see the rest.")


def _cut_view(view: str, advice: str) -> str:
    if len(view) <= _MAX_VIEW_CHARACTERS:
        return view
    start = view[:_MAX_VIEW_CHARACTERS]
    whole_lines = start.rpartition("\n")[0]
    return f"{whole_lines or start}\n[Truncated at {_MAX_VIEW_CHARACTERS:,} characters. {advice}]"
