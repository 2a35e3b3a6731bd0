"""Convert a model API message to mnemolog's format. Its words become `text`, and everything else becomes metadata.

    {"role": "assistant", "content": [{"type": "text", "text": "One moment."}, {"type": "tool_use", …}]}

becomes

    {"role": "assistant", "text": "One moment.", "metadata": {"parts": [{"type": "tool_use", …}]}}

Fields that are being moved into the metadata are called *extras*.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import date
from typing import Any

from mnemolog.domain.chat.model_apis.calls import (
    CALL_FIELDS,
    LOST_ARGUMENTS,
    find_content_field,
    format_call,
    is_partial,
    is_result,
    list_calls,
    list_items,
    unwrap,
)
from mnemolog.domain.chat.model_apis.extras import select_extras
from mnemolog.domain.chat.model_apis.finish_reasons import UNFINISHED, Ending, classify_ending, has_reason
from mnemolog.domain.chat.model_apis.outcomes import FAILURE, Finished, format_finished, list_finished, read_failure
from mnemolog.domain.chat.model_apis.parts import join_parts
from mnemolog.domain.chat.model_apis.replies import (
    find_message,
    find_other_words,
    flatten_content,
    strip_request,
)
from mnemolog.domain.chat.model_apis.results import (
    RESULT_BYTES,
    OnLoss,
    fit_result,
    format_result,
    format_results,
    measure_json,
)
from mnemolog.domain.chat.model_apis.silence import explains_silence, explains_silent_stream
from mnemolog.domain.chat.model_apis.streamed_calls import ends_within_call, format_open_calls, join_streamed_items
from mnemolog.domain.chat.model_apis.streams import has_broken_off, is_stream, read_stream
from mnemolog.domain.chat.returned_hits import find_hits
from mnemolog.domain.chat.speech import NO_WORDS, split_leading_reasoning

_OWN_FIELDS = ("role", "text", "content", "metadata", "created", "name", "title", "given")
_API_FIELDS = (
    *("tool_calls", "tool_call_id", "function_call", "refusal", "annotations", "audio"),
    *("reasoning", "reasoning_content", "reasoning_details", "thinking", "images", "tool_name"),
)
"""Model API fields that are allowed alongside `text`. Other unknown fields are rejected as typos."""
_REPLY_FIELD_TYPES: Mapping[str, Any] = {"metadata": Mapping, "created": str | date, "name": str, "title": str}
"""The expected types of mnemolog's own reply fields, to tell them from provider fields with the same name."""
# The reply fields that are exempt from `strip_request`.
_KEPT_WHOLE = frozenset((*_OWN_FIELDS, *_API_FIELDS, *CALL_FIELDS, "parts"))
_ROLES = {"developer": "system", "model": "assistant"}
_MAY_BE_SILENT = ("assistant", "tool")  # the roles whose messages are valid without any content
_OPEN_ENDINGS = ("failed", "paused")  # replies with these endings are unfinished even if they have text
_NO_WORDS_FOUND = (
    "no words were found in it; pass the model's message, its parts, its text, or a list of its stream's chunks"
)
_SPARE_BYTES = 30_000
"""The space reserved for a message's other fields when an oversized call or result is truncated."""


def convert_message(message: Any, *, offers_calls: bool = False, on_loss: OnLoss | None = None) -> Any:
    """Convert a model API message to our format, with the content as plain `text`. Raises ValueError.

    Pass `offers_calls` if the message's tool calls have not run yet. The message is then marked as truncated if their
    arguments cannot be stored. `on_loss` is used for tool results. Values of the wrong type are passed through, so that
    validation reports them.
    """
    if not isinstance(message, Mapping):
        return message
    if "text" in message and "content" in message:
        detail = "give `text` or `content`, not both"
        raise ValueError(detail)

    fields, extras = _split_fields(message)
    role = fields.get("role")
    text, content_extras = _read_content(message.get("content", message.get("text")), role, on_loss)
    extras = _select_with_steps(_drop_redundant(extras | content_extras), offers_calls=offers_calls)

    if text in (None, "") and (extras or role in _MAY_BE_SILENT):
        text = find_other_words(extras) or NO_WORDS
    if text is not None:
        fields["text"] = text

    metadata = fields.get("metadata") or {}
    if extras and isinstance(metadata, Mapping):
        fields["metadata"] = {**extras, **metadata}
    return _complete_result(fields) if role == "tool" else fields


def convert_reply(reply: Any, *, offers_calls: bool = False) -> dict[str, Any]:
    """Extract the assistant's message from any model reply. `offers_calls` is as for `convert_message`.

    Raises ValueError if the reply has no text, but has unknown content that may hold the text.
    """
    message = find_message(reply)
    if message.get("role") not in (None, "assistant", "model"):
        detail = "must be a message of the assistant"
        raise ValueError(detail)

    content = message.get("content")
    if content is None and not message.get("thought"):  # Skip Gemini's reasoning, which is text with a `thought` flag.
        content = message.get("text")
    if not isinstance(content, str | list | tuple | None):
        raise ValueError(_NO_WORDS_FOUND)  # noqa: TRY004 -- callers handle all unusable replies the same way

    fields = {**_select_reply_fields(message), "role": "assistant", "content": content}
    converted: dict[str, Any] = convert_message(fields, offers_calls=offers_calls)
    metadata = converted.get("metadata", {})

    ending = classify_ending(reply)
    if _ends_within_call(reply, message) if list_calls(metadata) else has_broken_off(reply):
        ending = "failed"

    lacks_words = converted["text"] == NO_WORDS and ending not in _OPEN_ENDINGS
    if lacks_words and not _is_known_silence(message, content, metadata):
        raise ValueError(_NO_WORDS_FOUND)
    return _mark_unfinished(_move_reasoning_to_metadata(converted), ending)


def _split_fields(message: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Split a message into standard fields and extras. The role is normalised, and `content` is left out."""
    has_api_field = any(name in message for name in ("content", *_API_FIELDS))
    has_api_form = message.get("type") == "message" or (has_api_field and "text" not in message)
    # In an API's format, any unknown field becomes metadata. In our own format, it is left for validation to reject.
    extra_names = message.keys() - _OWN_FIELDS if has_api_form else _API_FIELDS

    fields, extras = {}, {}
    for name, value in message.items():
        if name in extra_names:
            extras[name] = value
        elif name != "content":
            fields[name] = value

    if isinstance(role := fields.get("role"), str):
        fields["role"] = _ROLES.get(role, role)
    return fields, extras


def _read_content(content: object, role: object, on_loss: OnLoss | None) -> tuple[object, dict[str, Any]]:
    if role == "tool" and not _is_content(content):
        return format_result(content, on_loss=on_loss), {}
    if not isinstance(content, list | tuple):
        return content, {}
    if role == "assistant" and is_stream(content):
        return read_stream(content), _read_streamed_steps(content)

    text, other_parts = _read_parts(content, by_assistant=role == "assistant")
    extras: dict[str, Any] = {"parts": other_parts} if other_parts else {}
    if any(is_partial(unwrap(part)) for part in other_parts):
        extras[UNFINISHED] = "failed"
    return text, extras


def _drop_redundant(extras: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the audio data, keeping any transcript, and the chunks that LangChain keeps alongside its merged calls."""
    kept = {name: value for name, value in extras.items() if name != "tool_call_chunks"}
    if isinstance(audio := kept.get("audio"), Mapping):
        kept["audio"] = {name: value for name, value in audio.items() if name != "data"}
    return kept


def _select_reply_fields(message: Mapping[str, Any]) -> dict[str, Any]:
    """Select the fields of a reply to keep, apart from role and content. Copies of the request are removed."""
    known, unknown = {}, {}
    for name, value in message.items():
        if name not in _KEPT_WHOLE:
            unknown[name] = value
        # Keep our own fields only if they have the expected type. Unlisted ones default to `()`, which matches nothing.
        elif name not in _OWN_FIELDS or (value and isinstance(value, _REPLY_FIELD_TYPES.get(name, ()))):
            known[name] = value
    return {**known, **strip_request(unknown)}


def _ends_within_call(reply: Any, message: Mapping[str, Any]) -> bool:
    """Return whether a stream ended in the middle of a tool call, which clients don't always report as an error."""
    if has_reason(reply):
        return False
    if message.get("tool_call_chunks"):  # Check LangChain's raw chunks, since it parses partial JSON into `tool_calls`.
        return ends_within_call([message])
    return is_stream(message.get("content")) and ends_within_call(message["content"])


def _read_streamed_steps(events: Sequence[Any]) -> dict[str, Any]:
    """Extract a stream's tool calls as metadata, including the results of any calls that the SDK ran itself."""
    items = join_streamed_items(events)
    fields = {"tool_calls": format_open_calls(items), "parts": format_finished(list_finished(items))}
    return {name: value for name, value in fields.items() if value}


def _is_content(value: object) -> bool:
    if isinstance(value, list | tuple):
        return all(isinstance(part, str | Mapping | None) for part in value)
    return isinstance(value, str | None)


def _read_parts(content: Any, *, by_assistant: bool) -> tuple[str, list[Any]]:
    """Return the text of a list of parts, and the parts that go into the metadata. Raises ValueError."""
    text, other_parts = join_parts(flatten_content(content) if by_assistant else content, by_assistant=by_assistant)
    if not text and not _is_content(content):
        detail = "a part of a message must be a text or an object"
        raise ValueError(detail)
    return text, other_parts


def _complete_result(message: dict[str, Any]) -> dict[str, Any]:
    """Repair a tool result's text.

    Any search hits in it are recorded as `given`, so that erasures and undos find them.
    """
    if not isinstance(message.get("text"), str):
        return message
    given = [{"id": hit["id"], "version": hit["version"]} for hit in find_hits(message["text"])]
    sources = {"given": given} if given and not message.get("given") else {}
    return {**message, "text": fit_result(message["text"]), **sources}


def _select_with_steps(fields: Mapping[str, Any], *, offers_calls: bool) -> dict[str, Any]:
    """Select the metadata to store. Oversized calls keep their id and name, and oversized results lose their middle.

    Tools run with the stored arguments, so any that would be altered, such as Base64 files, are stored as JSON text.
    """
    if not fields:
        return {}

    # This strips Base64 data and oversized fields, which may damage a tool call or result.
    extras = select_extras(fields)
    calls, finished = _list_plain_calls(fields), _list_plain_finished(fields)

    # If any finished calls were damaged or results dropped, store truncated copies instead.
    if [step.call for step in finished] != [step.call for step in _list_plain_finished(extras)]:
        fitted = _fit_finished(finished)
        # Apply the same truncation to any copy of a finished call in `calls`, or it would look like a call that has not
        # run. Calls are matched by (id, name, arguments).
        shortened = {(*old.call.values(),): new.call for old, new in zip(finished, fitted, strict=True)}
        calls = [shortened.get((*call.values(),), call) for call in calls]
        extras = select_extras({**_drop_call_fields(extras), "parts": format_finished(fitted)})
    elif "parts" in fields and "parts" not in extras and (results := _cut_results(fields["parts"])):
        return select_extras({**extras, "parts": results})

    return _restore_calls(extras, calls, offers_calls=offers_calls)


def _restore_calls(extras: dict[str, Any], calls: list[dict[str, str]], *, offers_calls: bool) -> dict[str, Any]:
    """If selecting the metadata damaged any pending tool calls, store them again as `tool_calls`."""
    if not calls or calls == list_calls(extras):
        return extras

    others = _drop_call_fields(extras)
    fitted_calls = _fit_calls(calls)
    if fitted_calls != [*map(format_call, calls)]:  # Some arguments were too large to store.
        others |= {UNFINISHED: "cut"} if offers_calls else {LOST_ARGUMENTS: True}
    return select_extras({**others, "tool_calls": fitted_calls})


def _drop_call_fields(extras: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in extras.items() if name not in CALL_FIELDS}


def _list_plain_calls(fields: Mapping[str, Any]) -> list[dict[str, str]]:
    """Return the calls in a message's fields, or [] if their arguments are not JSON serialisable."""
    try:
        return list_calls(fields)
    except (TypeError, ValueError, RecursionError):
        return []


def _list_plain_finished(fields: Mapping[str, Any]) -> list[Finished]:
    """Return a message's finished tool calls, or [] if their arguments are not JSON serialisable."""
    try:
        return list_finished(list_items(fields))
    except (TypeError, ValueError, RecursionError):
        return []


def _fit_finished(finished: Sequence[Finished]) -> list[Finished]:
    """Truncate finished calls and their results to leave room for the reply's text and open calls."""
    arguments = format_results([step.call["arguments"] for step in finished], RESULT_BYTES // 8)
    texts = format_results([step.outcome.text for step in finished], RESULT_BYTES // 2)
    return [
        Finished({**call, "arguments": own_arguments}, outcome._replace(text=text))
        for (call, outcome), own_arguments, text in zip(finished, arguments, texts, strict=True)
    ]


def _fit_calls(calls: list[dict[str, str]]) -> list[dict[str, Any]]:
    """Format calls as OpenAI's `tool_calls`, dropping the largest arguments if they don't fit in a message."""
    formatted = [*map(format_call, calls)]
    excess = measure_json(formatted) - (RESULT_BYTES - _SPARE_BYTES)
    for call in sorted(formatted, key=measure_json, reverse=True):
        if excess > 0:
            excess -= measure_json(call["function"]["arguments"]) - measure_json("{}")
            call["function"]["arguments"] = "{}"
    return formatted


def _cut_results(parts: object) -> list[dict[str, Any]]:
    """Extract the tool results from `parts`, and truncate their text so that they all fit in one message."""
    results = [*filter(is_result, map(unwrap, parts))] if isinstance(parts, list) else []
    content_fields = [*map(find_content_field, results)]
    contents = [result.get(name, "") for result, name in zip(results, content_fields, strict=True)]
    texts = format_results(contents, RESULT_BYTES - _SPARE_BYTES * 2)
    return [
        {**result, name: text, FAILURE: read_failure(result)}
        for result, name, text in zip(results, content_fields, texts, strict=True)
    ]


def _mark_unfinished(message: dict[str, Any], ending: Ending | None) -> dict[str, Any]:
    """Mark an unfinished reply. Text that hit the token limit or was refused still counts as an answer."""
    metadata = message.get("metadata", {})
    if ending in _OPEN_ENDINGS or (ending and list_calls(metadata)):
        return {**message, "metadata": {**metadata, UNFINISHED: ending}}
    return message


def _move_reasoning_to_metadata(message: dict[str, Any]) -> dict[str, Any]:
    """Move leading reasoning from a message's text to its metadata. Some servers leave it in the text."""
    reasoning, speech = split_leading_reasoning(message["text"])
    if speech == message["text"]:
        return message
    metadata = message.get("metadata", {})
    name = "inline_thinking" if "thinking" in metadata else "thinking"
    metadata = {**metadata, **select_extras({name: reasoning})}
    return {**message, "text": speech or NO_WORDS, **({"metadata": metadata} if metadata else {})}


def _is_known_silence(message: Mapping[str, Any], content: Any, metadata: Mapping[str, Any]) -> bool:
    """Return whether a reply legitimately has no text.

    This is the case if it only has tool calls or reasoning, was blocked, or is clearly empty.
    """
    if list_calls(metadata) or _list_plain_finished(metadata) or explains_silence(metadata):
        return True
    if is_stream(content):
        return explains_silent_stream(content)
    if metadata.get("parts"):  # An unrecognised part could contain the reply's text.
        return False
    # The reply is really empty if it has a text field, or has no unknown fields that could contain text.
    return "content" in message or "text" in message or message.keys() - {"role"} <= {*_API_FIELDS, *_OWN_FIELDS}
