"""Extract the text from a list of content parts.

Only parts that are known to be text are included. Media become placeholders, and other parts are returned separately.

| API              | A text                            | A picture                                      |
|------------------|-----------------------------------|------------------------------------------------|
| Chat Completions | {"type": "text", "text": …}       | {"type": "image_url", "image_url": {…}}        |
| Responses        | {"type": "input_text", "text": …} | {"type": "input_image", "image_url": …}        |
| Anthropic        | {"type": "text", "text": …}       | {"type": "image", "source": {…}}               |
| Gemini           | {"text": …}                       | {"inline_data": {"mime_type": "image/png", …}} |
| Bedrock          | {"text": …}                       | {"image": {"format": "png", …}}                |
| LangChain        | a bare string, or as above        | {"type": "media", "mime_type": "image/png", …} |
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby, pairwise
from typing import Any

from mnemolog.domain.chat.model_apis.extras import strip_bytes

_TEXT_TYPES = (None, "text", "input_text", "output_text")
_MEDIA_KINDS = {
    **dict.fromkeys(("image", "image_url", "input_image", "image_generation_call"), "image"),
    **dict.fromkeys(("audio", "audio_url", "input_audio", "output_audio"), "audio"),
    **dict.fromkeys(("video", "video_url", "input_video"), "video"),
    **dict.fromkeys(("file", "input_file", "document", "document_url", "media"), "file"),
    **dict.fromkeys(("inline_data", "inlineData", "file_data", "fileData"), "file"),
}
_RESPONSES_TYPES = ("input_text", "input_image", "input_file")
_MIME_FIELDS = ("mime_type", "mimeType", "media_type", "mediaType")


def join_parts(parts: Sequence[Any], *, by_assistant: bool) -> tuple[str, list[Any]]:
    """Return the parts' text, with placeholders for media, and a list of the remaining parts."""
    shown_parts, other_parts = [], []
    for part in parts:
        is_shown = get_text(part) is not None or _find_media_kind(part)
        if is_shown:
            shown_parts.append(part)
        # A part with citations goes in both lists, so that its text is shown and its citations are kept.
        if isinstance(part, Mapping) and (not is_shown or _read_cited_text(part)):
            other_parts.append(part)

    # Adjacent media of the same kind share a placeholder, so three images give one "[image]".
    lines = []
    for kind, group in groupby(shown_parts, _find_media_kind):
        lines.append(f"[{kind}]" if kind else _join_texts([*group], by_assistant=by_assistant))
    return "\n".join(filter(None, lines)), other_parts


def get_text(part: Any) -> str | None:
    """Return a part's text, or None if it is not a text part. Gemini marks reasoning only with a flag."""
    match part:
        case str():
            return part
        case {"text": str(text)} if part.get("type") in _TEXT_TYPES and not part.get("thought"):
            return text
        case {"type": "refusal", "refusal": str(text)}:
            return text
        case {}:
            return _read_cited_text(part)
        case _:
            return None


def strip_media(part: Any) -> Any:
    """Return a part without its media data. `join_parts` gives the same text for the result."""
    if kind := _find_media_kind(part):
        # Keep the part's type, which identifies the model API.
        type_name = part.get("type") if isinstance(part, Mapping) else None
        if type_name is None:
            return {"mime_type": f"{kind}/*"}
        # Replace a generic type such as "media" with the kind, because the MIME type is dropped.
        return {"type": type_name if _MEDIA_KINDS.get(str(type_name)) == kind and type_name != "media" else kind}

    if isinstance(part, Mapping) and part.get("text") and get_text(part):
        return {name: part[name] for name in ("type", "text") if name in part}
    return part if isinstance(part, str) else strip_bytes(part)


def make_text_part(text: str, parts: Sequence[Any]) -> Any:
    """Return a text part in the same API format as `parts`. See the table in the module docstring."""
    if all(isinstance(part, str) for part in parts):
        return text

    text_parts = [part for part in parts if isinstance(part, Mapping) and get_text(part) is not None]
    types = [part.get("type") for part in text_parts or parts if isinstance(part, Mapping)]
    if not any(types):
        return {"text": text}
    return {"type": "input_text" if any(kind in _RESPONSES_TYPES for kind in types) else "text", "text": text}


def _read_cited_text(part: Mapping[str, Any]) -> str | None:
    """Return the text from a part that wraps it together with citations.

    Bedrock has `{"citationsContent": {"content": [{"text": …}], "citations": […]}}`. The name may also be a `type`.
    """
    for name, fields in ((part.get("type"), part), *part.items()):
        match fields:
            case {"content": [*pieces]} if "citation" in str(name).lower():
                texts = [piece.get("text") if isinstance(piece, Mapping) else piece for piece in pieces]
                return "".join(text for text in texts if isinstance(text, str)) or None
    return None


def _find_media_kind(part: Any) -> str | None:
    """Return "image", "audio", "video" or "file" for a media part, even one of an unknown type."""
    if isinstance(part, bytes | bytearray | memoryview):
        return "file"
    if not isinstance(part, Mapping) or part.get("thought") or get_text(part) is not None:
        return None

    # Prefer a type such as "image", then the MIME type, and then a field name such as "inline_data".
    named_kind = _find_named_kind(part)
    if named_kind and part.get("type") not in (None, "media"):
        return named_kind
    return _find_mime_kind(part) or named_kind


def _find_named_kind(part: Mapping[str, Any]) -> str | None:
    """Detect the kind of media from a part's type. Gemini and Bedrock use the field name instead."""
    names = [part["type"]] if part.get("type") else [name for name, field in part.items() if field]
    for name in names:
        if isinstance(name, str) and name in _MEDIA_KINDS:
            return _MEDIA_KINDS[name]
    return None


def _find_mime_kind(part: Mapping[str, Any]) -> str | None:
    """Detect the kind of media from a MIME type in a part or in one of its direct children."""
    nested = [field for field in part.values() if isinstance(field, Mapping)]
    for fields in (part, *nested):
        for name in _MIME_FIELDS:
            if isinstance(mime_type := fields.get(name), str):
                return _MEDIA_KINDS.get(mime_type.partition("/")[0], "file")
    return None


def _join_texts(parts: Sequence[Any], *, by_assistant: bool) -> str:
    """Join the parts with line breaks, unless they are fragments of one answer.

    Fragments are recognised by bare strings (as in streamed chunks), citations (where models split their text), or
    whitespace between two parts.
    """
    texts = [text for text in map(get_text, parts) if text]
    are_fragments = by_assistant and (
        any(isinstance(part, str) or part.get("citations") or _read_cited_text(part) for part in parts)
        or any(left[-1].isspace() or right[0].isspace() for left, right in pairwise(texts))
    )
    return ("" if are_fragments else "\n").join(texts)
