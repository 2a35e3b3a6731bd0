"""Descriptions of the chat route's behaviour, for `/docs` and the route reference."""

COMPLETIONS = """\
Header values are percent-encoded UTF-8. If a required header is missing or contains an unfilled `{{placeholder}}`, the
proxy returns 400 without calling the model.

What is stored:

- The client manages the history, and the proxy stores only the latest question and final answer. Tool calls are
  recorded as hidden notes, which leave gaps in message numbers. If the answer is itself a tool call, as with structured
  output, only the question can be recalled.
- Background tasks are forwarded unchanged, without recall or storage. The same applies if the conversation name is
  empty or begins with `temporary:`, `local:` or `channel:`.
- Up to ten new, consecutive user messages are stored as one question.
- Retries, multi-model chats and Open WebUI's "Continue Response" add answers without duplicating the question.
- Sending new text with a stored question's id edits that question. If the request also contains the old question, the
  new text is forwarded but not stored.
- Images are forwarded, and stored as `[image]`. Open WebUI's attachment list is not stored.
- A media message directly after a tool result is treated as tool output. To store it as a user message, insert an
  assistant message before it.
- Questions that exceed 1 MiB or have a prefilled answer are forwarded without recall or storage.
- If a request is rejected, cut off or stopped, the question is not recalled unless the chat continues from a partial
  reply.
- Streams are relayed immediately, and the answer is stored before the final event. If the question is erased during
  streaming, the answer is delivered but not stored.

What the model receives:

- Requests that return tool output include the question's context again.
- Earlier turns that are missing from the request can be recalled.
- If the request uses `cache_control`, `prompt_cache_options` or cache breakpoints, the proxy adds breakpoints to the
  two previous questions, up to the limit of four. The latest question cannot be cached, because it is later resent
  without context. The proxy never introduces caching fields by itself, since some models reject them.
  `mnemolog_chat_cache_marks_total` counts unmarked requests as `unnamed` or `no-room`.
- Claude's thinking signatures cover all earlier messages. The proxy therefore removes signed thinking from earlier
  turns, and from the current turn if the context has changed. Other models' reasoning and Gemini signatures are kept.

Edits and regenerations:

- Leaving a branch withdraws its messages, and returning to the branch restores them.
- If the client sends the three id headers, an edit withdraws the old branch and retires memories learned from it.
  Sending a new first question replaces the whole chat.
- Without those headers, the old branch is only withdrawn if the two questions are similar, and memories are kept.
  Resending the old history restores the branch. Edits to the first question are not detected, and regenerating it later
  stores a duplicate.
- After a regeneration, the same model's other answers are withdrawn once the chat continues. Until then, they can still
  be recalled. Answers from other models are always kept.
- Messages deleted in the client remain stored. With the id headers, however, deleting the last turn and asking again
  counts as an edit.
- Edits only affect questions that the proxy stored in the same conversation, which excludes questions inherited by a
  forked chat.

After an undo or an erasure:

- Undone messages and the related tool calls are replaced with `[…]`, within the chat's last 1,000 questions and
  answers. The model can still read them in a copy of the chat, or through client tools such as Open WebUI's
  `search_chats`.
- Regenerating an undone question forwards it without recall or storage.
- Erased messages remain in the client's history, so the model still sees them. Regenerating an erased question stores
  it again. This can also happen if the erased question was unanswered and the user asks another.

When the model fails:

- The model's status code and `Retry-After` header are forwarded. Unreadable responses are forwarded and logged.
- If the model is unreachable, rejects the key, or exceeds `MNEMOLOG_CHAT_WAIT`, the client receives a 502 or a stream
  error event. On shutdown, responses have 30 seconds to finish.
- `mnemolog_chat_requests_total` distinguishes model failures from mnemolog failures, and `mnemolog_chat_added_seconds`
  measures the proxy's added latency.
"""
