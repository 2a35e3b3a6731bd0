"""Erase a person's search texts from the usage log when a plan is applied.

Erasing the planned items is not enough, because the secret may also appear in a search by an agent that stores nothing
about it. If a plan is applied without its text, all of the person's search texts are erased. The counts stay.
"""

from __future__ import annotations

import asyncio
from functools import partial

from mnemolog.domain.ports.usage import UsageFilter, drop_queries
from mnemolog.domain.text.plurals import format_count
from mnemolog.service.context import Context
from mnemolog.service.corrections.phrases import Phrase
from mnemolog.service.ports import Ports


async def warn_about_search_texts(ports: Ports, ctx: Context, user: str, text: str) -> list[str]:
    """Return a warning if the user's recorded searches contain a text.

    Without it, a plan that matches only those searches would seem to erase nothing.
    """
    records = await ports.find_searches(_select(ctx, user))
    phrase = Phrase(text)
    count = sum(phrase.is_in(query) for record in records for query in record.queries)
    searches = format_count(count, "recorded search")
    return [f"the usage log has this text in {searches}; applying the plan erases it there"] if count else []


async def erase_search_texts(ports: Ports, ctx: Context, user: str, containing: str | None) -> None:
    """Erase a person's stored and buffered search texts, or only those that include `containing` if it is given."""
    if not ports.search_texts:
        return
    selection = _select(ctx, user)
    drop = partial(drop_queries, matches=Phrase(containing).is_in) if containing else drop_queries
    if ports.recorder is not None:
        await asyncio.to_thread(ports.recorder.forget_queries, selection, drop)
    await ports.use_usage_log(lambda usage: usage.redact(drop, selection))


def _select(ctx: Context, user: str) -> UsageFilter:
    return UsageFilter(ctx.tenant, agent=ctx.principal.agent, invoker=user)
