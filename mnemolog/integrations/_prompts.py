"""Add a context to a question, keep it stable during a run, and detect which of its items reached the model.

A context is never written to a framework's history, which an erasure cannot reach. So the next turn's request has the
question without its context, and must omit reasoning that a provider signed for the earlier request.

- **The context comes before the newest question** in the OpenAI Agents SDK and LangChain, and stays the same through a
  run's tool calls. If a request has no question, or an OpenAI run has no session, it follows the instructions.
- **A provider's cache can serve the instructions and the history.** Anthropic caches only up to a breakpoint. If a
  LangChain request has the setting `cache_control`, which `AnthropicPromptCachingMiddleware` sets, the message before
  the question gets a breakpoint too, unless the messages and the system prompt have two already. If you make a new
  `MnemologMiddleware` for each run, list the caching middleware before it. In the OpenAI Agents SDK, put Anthropic's
  breakpoint before the newest question yourself.
- **OpenAI's newer models also cache only at breakpoints.** If a request's settings or its model have
  `prompt_cache_options`, both adapters put cache breakpoints on the two questions before the newest.
- **Signed thinking of earlier turns is left out**, because Claude binds it to that turn's context. OpenAI's own
  reasoning stays.
- **No question or result passes for a context.** If one has a block like mnemolog's own, the model gets its tags with
  `&lt;`. That includes a context that your own tool returns, which stays readable. What is stored is not changed.
- **What the search tool finds goes into the requests of its turn only**, and into the `given` of the later replies.
  Checkpoints, sessions and a run's result have a placeholder instead. The adapter's options bind each look-up.
- **`given` names only what reached the model.** The logger `mnemolog.integrations` warns you if a filter or middleware
  removes some of the context.
- **A reminder that a guard adds in the user's role is not stored.** The exceptions are a reminder within the question's
  own message, in its place, at the end of the run's input, or from a `before_agent` hook that is listed before the
  middleware. If a guard leaves nothing of the question's wording and there is no context, a reminder in front of it can
  be taken for it.
- **An undo or an erasure during a run takes effect**, also if another request resumes the run. An answer is checked
  against its context and the first 4,000 characters of the chat's last 40 messages. If a recalled text was erased while
  the run waited, the answer is withdrawn whatever it says. If the question or its person is erased, the rest of the run
  is not stored; a resumed OpenAI run needs `recall()` for that.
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
# A guard may have masked words in the block, escaped its tags or cut it off. A block has no empty line.
CONTEXT_BLOCK = re.compile(r"(?:<|&lt;)?recalled note=.*?(?:/recalled(?:>|&gt;)?|\n\n|\Z)\s*", re.DOTALL)


@dataclass(slots=True)
class SteadyContext:
    """The context of one question, through the model calls of a run.

    Only `context` holds text, so the other fields can be stored for a run that goes on elsewhere. The first
    `stale_steps` messages after the question were written with another context, or other results of look-ups.
    """

    context: Context | None = None
    digest: str | None = None
    stale_steps: int = 0
    found_digests: list[str] = field(default_factory=list)

    def renew(self, fresh: Context, steps: int, hidden_ids: Iterable[str] = ()) -> Context:
        """Return the context for a call `steps` messages after the question.

        The previous context is reused as long as `fresh` still has all of its items.

        `hidden_ids` name the messages that the request lacks. A change of these makes earlier steps stale, too.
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
        """Record what the question's look-ups find now. If one had found something else, all `steps` are stale."""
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
    """Return a text without the context that was put before `question`, even if a guard has rewritten both."""
    if not context.text:
        return text
    if context.text in text:
        before, _, after = text.partition(context.text)
        return before + after.lstrip("\n")
    if CONTEXT_BLOCK.search(text):
        return CONTEXT_BLOCK.sub("", text, count=1)

    # The block's tags are gone, so drop each paragraph with a recalled text that the question itself lacks.
    recalled = [words for item in context.items if (words := _flatten(item.text)) not in _flatten(question)]
    return "\n\n".join(
        paragraph for paragraph in text.split("\n\n") if not any(words in _flatten(paragraph) for words in recalled)
    ).lstrip("\n")


def find_given(context: Context, texts: Iterable[str], culprit: str) -> list[ContextItem]:
    """Return the items that are in the texts of a request, and warn of the others. A masked line counts as given."""
    request = "\n\n".join(texts)
    if context.text in request:
        return context.items

    # A block with as many lines as before has lost no item, even if words in it are masked.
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
