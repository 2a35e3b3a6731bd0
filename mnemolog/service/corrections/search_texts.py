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

_BUFFER_SECONDS = 8.0
"""How long to wait for other gateways to write their buffered searches, which they do every five seconds."""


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


async def erase_late_search_texts(ports: Ports, ctx: Context, user: str, containing: str) -> None:
    """On Kafka, wait until the other gateways have written their buffered searches, and erase the matches again.

    The retention worker repeats other erasures of search texts, but it cannot repeat this one, as no fact has the text.
    """
    is_kafka = ports.inbox is not None
    if is_kafka and ports.search_texts:
        await asyncio.sleep(_BUFFER_SECONDS)
        await erase_search_texts(ports, ctx, user, containing)


def _select(ctx: Context, user: str) -> UsageFilter:
    return UsageFilter(ctx.tenant, agent=ctx.principal.agent, invoker=user)
