"""What the chat route does with each kind of request, for `/docs` and the page of routes."""

COMPLETIONS = """\
Header values are percent-encoded UTF-8. A missing required header, or one with an unfilled `{{placeholder}}`, gets
400, and no model is called.

What is stored:

- The client owns the history. Only the newest question and its final answer are stored. A tool call leaves a hidden
  note, which is why a transcript's `number` can skip one. If the answer itself is a tool call, as with structured
  output, later chats recall only its question.
- A task is forwarded untouched, and nothing is recalled or stored. So is a request whose conversation is empty, or
  begins with `temporary:`, `local:` or `channel:`.
- Up to ten new messages of the user at the end are stored, as one question.
- After a retry, or if two models are asked, the question is stored once, with every answer. Open WebUI's "Continue
  Response" is a further answer to the same question.
- New words under the id of a stored question are an edit. If the request still has the old question, they reach the
  model, but are not stored.
- Pictures are forwarded, and stored as `[image]`. Open WebUI's list of attached files is not stored.
- A message with media directly after a tool's result counts as the tool's, even if the user wrote it. To have it
  stored, put an assistant's message between the two.
- A new question that is followed by the beginning of an answer (a prefill), or is above 1 MiB, is forwarded without a
  context, and nothing is stored.
- If the model rejects or cuts off a request, or the user stops it, nothing recalls its question, unless the chat goes
  on from a partial reply.
- A stream is relayed as it arrives, and its answer is stored before the last event. If the question is erased
  meanwhile, the answer is delivered, but not stored.

What the model gets:

- A request that continues with a tool's result, or with a tool's picture, gets its question's context again.
- If a request lacks earlier turns of its chat, the context can recall them.
- A breakpoint at a request's end is of no use to the next turn, which resends the question without its context. So if
  the body has `cache_control`, `prompt_cache_options` or marks of its own, the route marks the two previous questions,
  as far as the limit of four breakpoints allows. It adds no field that the request has not named, since other models
  reject them. `mnemolog_chat_cache_marks_total` counts the requests that got no mark, as `unnamed` or `no-room`.
- Claude signs its thinking together with all earlier messages. So the route drops the signed thinking of earlier
  turns, and that of the current turn's steps if their context has changed since. Other models' reasoning and Gemini's
  signatures stay.

Edits and regenerations:

- When a chat leaves a branch, its messages are withdrawn. If the chat returns to that branch, they come back.
- With the three id headers, an edit withdraws the old branch, and retires the memories from it. A second first
  question under one conversation's name is an edit of the whole chat.
- Without them, the old branch is withdrawn if the two wordings resemble each other, and memories stay. A wrong guess
  erases nothing: a request with the old history brings its turns back. An edit of the first question looks like a new
  chat, so the old turns stay. A first question that is regenerated after later ones is stored again.
- After a regeneration, the other answers of that model are withdrawn once the chat goes on. If the user leaves
  instead, they stay, and a later chat may recall them. Other models' answers always stay.
- A message that the client has deleted looks like a trimmed history, so it stays. But with the id headers, deleting
  the last turn and asking again looks like an edit, which withdraws that turn.
- The route knows only the questions that it has stored in that conversation. Editing any other one withdraws nothing,
  such as a question that a forked chat has inherited.

After an undo or an erasure:

- The model gets `[…]` in place of an undone message, and of the steps that led to it. That holds in the last 1,000
  questions and answers of the message's own chat. The model can still read it in a copy of that chat, or with a tool
  of the client, such as Open WebUI's `search_chats`.
- If an undone question is regenerated, the model gets it without a context, and nothing is stored.
- An erased message stays in the client's history, and so reaches the model. Regenerating an erased question stores it
  again, and so can a new question directly after an erased one that had no answer.

When the model fails:

- Its status is passed on, with `Retry-After`. A response without a readable answer is passed on, and logged.
- If the model is unreachable, rejects the key, or exceeds the timeout `MNEMOLOG_CHAT_WAIT`, the client gets 502, or an
  error event in a running stream. A stopping server gives running answers 30 seconds.
- `mnemolog_chat_requests_total` tells the model's failures from mnemolog's own, and `mnemolog_chat_added_seconds` is
  the latency that mnemolog adds.
"""
