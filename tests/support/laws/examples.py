"""Hand-picked stories that always run. Together they cover every action, and none of their steps may be skipped."""

EXAMPLES = {
    # Decisions about learned memories
    "an edit keeps what earlier messages have taught": "a=said; b=said; c=learn; d=edit@b; e=learn again",
    "an undo selects by when things were said": "a=said; b=synced; c=learn; d=said; e=undo since@b",
    "a regeneration keeps decisions": "a=said; b=learned; c=pin@a; d=tag@a; e=reword@b; f=regenerate@b; g=learn",
    "learning restores what an erasure took in passing": "a=said; b=wished; c=delete answer@a; d=learn again",
    "learning finds a replacement again": "a=learned; b=correct@a; c=delete answer@a; d=learn; e=restore@a",
    "a deleted memory is not learned again": "a=said; b=learned; c=delete memory@b; d=delete question@a; e=learn",
    "an unpinned wish is not pinned again": "a=said; b=wished; c=unpin@b; d=erase word@a; e=learn",
    "a fact stays forgotten without the request": "a=learned; b=ask to forget@a; c=delete chat@b",
    "a fact stays forgotten without its memory": "a=learned; b=ask to forget@a; c=delete retired memory@a",
    "a fact stays forgotten after a restore": "a=learned; b=back up; c=ask to forget@a; d=restore backup",
    "a request outlasts expiry, but not its undo": "a=learned; b=ask to forget@a; c=memories expire; d=undo chat@b",
    "a correction outlasts expiry and a move": "a=learned; b=correct@a; c=memories expire; d=move",
    "a retired fact stays outdated": "a=learned; b=retire@a; c=month passes",
    "an echo is forgotten with its fact": "a=learned at length; b=ask about@a; c=ask to forget@a",
    "an echo goes with its wish": "a=wished; b=ask about@a; c=ask to forget@a; d=delete chat@c",
    "an ended wish hides no turn": "a=wished; b=end wish@a",
    "metadata shields from a correction": "a=learned; b=tag@a; c=correct@a",
    "metadata is no shield from an undo": "a=wished; b=tag@a; c=undo chat@a",
    "metadata is no shield from a request": "a=learned; b=tag@a; c=ask to forget@a",
    "a restored memory is still its chat's": "a=learned; b=retire and restore@a; c=undo chat@a",
    "a repetition keeps the metadata": "a=learned; b=tag@a; c=say again@a",
    "a repetition keeps the copied keys": "a=confided; b=say again@a",
    "an earlier copy of a reworded fact stays retired": "a=learned; b=say again@a; c=reword@a; d=erase word@b",
    "so does that of a retired fact": "a=learned; b=say again@a; c=retire@a; d=delete answer@b; e=learn; f=move",
    "a request reaches a message without a memory": "a=learned; b=delete memory@a; c=ask to forget@a; d=move",
    "an edit of a private question is private": "a=confided; b=edit@a; c=learn",
    "what is private stays private": "a=said; b=confided; c=messages expire",
    "a filter sees the sources of a memory": "a=marked",
    "a late retry brings no expired rule back": "a=shared; b=memories expire; c=retry@a",
    "a late reply keeps its place without its question": "a=said; b=said; c=said; d=regenerate@b; e=delete question@b",
    "so does a moved reply": "a=published; b=learned; c=move; d=erase word@b",
    # Passing time
    "a neighbour's old key swallows no write": "a=said; b=forget neighbour; c=reuse key after days",
    "a synced chat outlives the policy": "a=said; b=begin history; c=month passes with policy; d=continue history",
    "an expiry outlasts a move": "a=said; b=begin history; c=month passes with policy; d=move; e=continue history",
    "an expiry outlasts a restore": (
        "a=said; b=begin history; c=back up; d=month passes with policy; e=restore backup; f=continue history"
    ),
    "an aged message withdraws no reply": "a=said; b=begin reply; c=month passes with policy; d=publish reply",
    "an aged memory withdraws no reply": "a=written; b=begin reply; c=memories expire; d=publish reply",
    "an erasure before a sweep still withdraws it": (
        "a=written; b=said; c=begin reply; d=delete memory@a; e=month passes with policy; f=publish reply"
    ),
    # Tools
    "a late retry pays nothing": "a=paid by run; b=regenerate@a; c=retry@a",
    "a call waits through round trips": "a=waiting; b=said; c=undo and reverse@a; d=move; e=approve@a",
    "a payment outlasts its turn": "a=paid; b=delete result@a; c=edit and take back@a; d=edit@a; e=retry@a",
    "an undo hides no payment in a session": "a=paid in session; b=compact; c=undo chat@a",
    "an undo hides no payment in a thread": "a=paid in langchain; b=undo chat@a",
    "an erasure reaches a look-up": "a=written; b=look up@a; c=erase statement@a",
    "an erasure reaches a tool's hits": "a=written; b=search with tool@a; c=erase statement@a",
    "an erased call leaves a note": "a=paid; b=erase call@a",
    # Events
    "a retried batch restores no event": "a=recorded in batch; b=delete event@a; c=retry@a; d=forget user; e=retry@a",
    "a model's fields are stored, moved and erased": "a=recorded as model; b=retry@a; c=move; d=delete event@a",
    "two sources can share an id, and their retries restore nothing": (
        "a=recorded by two sources; b=delete event@a; c=retry@a; d=forget user; e=retry@a"
    ),
    "a moved batch expires": "a=recorded in batch; b=move; c=messages expire",
    "an event outlasts a move and months": "a=recorded; b=update event@a; c=move; d=month passes",
    "a moved event expires like a message": "a=recorded; b=move; c=messages expire",
    "events that expired together stay gone": "a=recorded in batch; b=back up; c=messages expire; d=restore backup",
    "a hold keeps an event": "a=recorded; b=hold; c=delete session@a; d=delete event@a; e=messages expire",
    "a retry brings no event back": "a=recorded; b=delete session@a; c=retry@a",
    "nor does a restore": "a=recorded; b=recorded; c=back up; d=delete event@a; e=restore backup",
    # Holds
    "a published turn is learned and undone like any other": "a=published; b=learn; c=undo chat@a",
    "a hold puts off an erasure": "a=logged; b=hold; c=forget user; d=release; e=forget user",
    "a hold keeps a retired rule": "a=shared; b=ask about@a; c=hold; d=retire@a; e=month passes",
    "a hold keeps an old rule": "a=shared; b=ask about@a; c=hold; d=memories expire; e=delete memory@a",
    # Copies
    "a second import brings a reversal": "a=learned; b=undo chat@a; c=rehearse move; d=reverse undo; e=move",
    "a second import brings a regeneration": "a=said; b=rehearse move; c=regenerate@a; d=move",
    "messages survive round trips": "a=stopped; b=blocked; c=synced; d=rename; e=undo and reverse@a; f=rebuild",
    "a second import undoes no edit": "a=imported procedure; b=reword@a; c=retry@a; d=retire@b; e=retry@a",
    "memories survive round trips": "a=imported; b=filed by claude; c=retire@b; d=import own export; e=restore@b",
    "an undo takes only its own memories": "a=noted in chat; b=written for a year; c=undo chat@a; d=undo memory@b",
}
