"""Collect the pages of a shared handbook, which can only be stored once all have been read."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from mnemolog.client.importer.items import ORIGIN, ExportedMemory, Page, Skipped
from mnemolog.client.importer.readers import markdown
from mnemolog.client.importer.target import Target
from mnemolog.domain.sharing import SHARED


class SharedPages:
    """Collects the pages of an import, along with the items read from each."""

    def __init__(self) -> None:
        self._items: dict[Page, list[ExportedMemory]] = {}

    def add(self, page: Page, item: ExportedMemory | Skipped) -> None:
        """Collect a page, along with one of its items or a marker that it is empty."""
        items = self._items.setdefault(page, [])
        if isinstance(item, ExportedMemory):
            items.append(item)

    def take_altered(self, damaged_origins: Collection[str]) -> list[ExportedMemory]:
        """Remove the pages whose items were changed or filtered by the caller, and return those items.

        Parsing such a page again would share content that the caller removed.
        """
        altered: list[ExportedMemory] = []
        for page, items in list(self._items.items()):
            read = markdown.read_mdx if page.is_mdx else markdown.read_markdown
            originals = [
                replace(item, user=SHARED, metadata=item.metadata | {ORIGIN: page.origin})
                for item in read(page.lines, page.source)
            ]
            if items != originals and page.origin not in damaged_origins:
                altered += markdown.hide_comments(self._items.pop(page), page.lines)
        return altered

    def write(self, target: Target, agent: str, damaged_origins: Collection[str]) -> None:
        """Sync an agent's shared memories with the pages."""
        if self._items:
            # Import lazily, because loading the parser is slow.
            from mnemolog.client.importer.handbook_writer import write_handbook

            write_handbook(target, agent, self._items, damaged_origins)
