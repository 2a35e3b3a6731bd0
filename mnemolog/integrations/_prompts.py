"""Add a context to a question, keep it stable during a run, and detect which of its items reached the model.

Recalled context is never saved in a framework's history, where mnemolog could not erase it. Later requests therefore
contain earlier questions without their context.

- **Placement.** In the OpenAI Agents SDK and LangChain, the context precedes the latest question, and stays unchanged
  during tool calls. If there is no question or OpenAI session, it follows the instructions.
- **Anthropic caching.** If a LangChain request sets `cache_control`, as `AnthropicPromptCachingMiddleware` does, the
  adapter adds a breakpoint before the question, unless the prompt already has two. If you create a `MnemologMiddleware`
  per run, list the caching middleware first. In the OpenAI Agents SDK, add the breakpoint yourself.
- **OpenAI caching.** If the request or model sets `prompt_cache_options`, both adapters add breakpoints to the two
  previous questions.
- **Reasoning.** Claude's signed thinking from earlier turns is removed, because the signature covers the old context.
  OpenAI reasoning is kept.
- **Escaping.** Context tags in questions and tool results are escaped in the prompt, so that they cannot impersonate
  memories. This includes contexts that your own tools return. The stored text is unchanged.
- **Search tool.** Results are only sent to the model during the current turn, and are recorded in `given`. Checkpoints,
  sessions and run results contain a placeholder. The adapter's options apply to every search.
- **Sources.** `given` only lists items that reached the model. The `mnemolog.integrations` logger warns you if a filter
  or middleware removes part of the context.
- **Guardrail reminders.** User-role messages added by a guardrail are normally not stored. They are stored if they
  modify or replace the question, end the run's input, or come from an earlier `before_agent` hook. If the question was
  completely rewritten and there is no context, a preceding reminder may be mistaken for it.
- **Concurrent deletions.** Undos and erasures also apply to running and resumed turns. Answers are checked against the
  context and the first 4,000 characters of the last 40 messages. If a recalled item is erased while the run is paused,
  the answer is always withdrawn. If the question or user is erased, the rest of the run is not stored. For resumed
  OpenAI runs, this requires `recall()`.
"""

from __future__ import annotations

import hashlib
import logging
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from mnemolog.client import Context, ContextItem

_log = logging.getLogger("mnemolog.integrations")
# Matches a context block, even if a guard has masked words, escaped the tags or truncated it. An empty line also ends
# the match, since blocks never contain one.
CONTEXT_BLOCK = re.compile(r"(?:<|&lt;)?recalled note=.*?(?:/recalled(?:>|&gt;)?|\n\n|\Z)\s*", re.DOTALL)


@dataclass(slots=True)
class SteadyContext:
    """Keeps a question's context stable across the model calls of a run.

    Only `context` holds text, so the other fields can be saved to resume the run elsewhere. `stale_steps` counts the
    messages after the question that were written with an older context or older search results.
    """

    context: Context | None = None
    digest: str | None = None
    stale_steps: int = 0
    found_digests: list[str] = field(default_factory=list)

    def renew(self, fresh: Context, steps: int, hidden_ids: Iterable[str] = ()) -> Context:
        """Return the context to use for a model call. `steps` is the number of messages since the question.

        The previous context is reused as long as `fresh` still has all of its items.

        `hidden_ids` identifies the messages omitted from the request. If they change, earlier steps also become stale.
        """
        if self.context is None or not all(item in fresh.items for item in self.context.items):
            self.context = fresh
            if fresh.pinned_omitted:
                _log.warning(
                    "the context has no room for %d of the pinned memories; raise `budget`", fresh.pinned_omitted
                )

        digest = hashlib.sha256("".join([self.context.text, *sorted(hidden_ids)]).encode()).hexdigest()[:16]
        if digest != self.digest:
            self.digest = digest
            self.stale_steps = steps
        return self.context

    def record_found(self, found: Iterable[Context], steps: int) -> None:
        """Record the current search results. If any earlier result has changed, all `steps` become stale."""
        outlines = [[(item.id, item.version, len(item.text)) for item in context.items] for context in found]
        digests = [hashlib.sha256(str(outline).encode()).hexdigest()[:8] for outline in outlines]
        if digests[: len(self.found_digests)] != self.found_digests:
            self.stale_steps = steps
        self.found_digests = digests


def add_context(content: Any, context: str, part_type: str) -> Any:
    """Prepend a context to a question's text or parts. Strict chat templates would reject a separate message."""
    if isinstance(content, str):
        return f"{context}\n\n{content}"
    return [{"type": part_type, "text": f"{context}\n\n"}, *content]


def remove_context(text: str, context: Context, question: str) -> str:
    """Remove the context that was prepended to `question`, even if a guard has rewritten both."""
    if not context.text:
        return text
    if context.text in text:
        before, _, after = text.partition(context.text)
        return before + after.lstrip("\n")
    if CONTEXT_BLOCK.search(text):
        return CONTEXT_BLOCK.sub("", text, count=1)

    # A guard has removed the block's tags, so drop any paragraph that contains recalled text that wasn't in the
    # question.
    recalled = [words for item in context.items if (words := _flatten(item.text)) not in _flatten(question)]
    return "\n\n".join(
        paragraph for paragraph in text.split("\n\n") if not any(words in _flatten(paragraph) for words in recalled)
    ).lstrip("\n")


def find_given(context: Context, texts: Iterable[str], culprit: str) -> list[ContextItem]:
    """Return the context items that appear in a request, even if masked, and warn about any that are missing."""
    request = "\n\n".join(texts)
    if context.text in request:
        return context.items

    # If the block still has the same number of lines, no item was lost, although words may be masked.
    blocks = [block.strip() for block in CONTEXT_BLOCK.findall(request)]
    if blocks and blocks[-1].count("\n") == context.text.count("\n"):
        return context.items

    words = _flatten(request)
    given = [item for item in context.items if _flatten(item.text) in words]
    if len(given) < len(context.items):
        message = (
            "%d of %d recalled texts did not reach the model, because %s removed them from the request; if that is"
            " not intended, make it keep the recalled context"
        )
        _log.warning(message, len(context.items) - len(given), len(context.items), culprit)
    return given


def list_texts(content: object) -> list[str]:
    """Return the texts in a message's content."""
    parts = content if isinstance(content, list) else [content]
    texts = [part.get("text") if isinstance(part, Mapping) else part for part in parts]
    return [text for text in texts if isinstance(text, str)]


def _flatten(text: str) -> str:
    """Normalize a text as a context does: escape `<` and collapse whitespace."""
    return " ".join(text.replace("<", "&lt;").split())
