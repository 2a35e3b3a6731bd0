"""Chosen stories, which every run plays. None of their steps may be skipped, and together they use every row."""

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
    "an ended wish hides no turn": "a=wished; b=end wish@a",
    "metadata is no shield from an undo": "a=wished; b=tag@a; c=undo chat@a",
    "metadata is no shield from a request": "a=learned; b=tag@a; c=ask to forget@a",
    "a restored memory is still its chat's": "a=learned; b=retire and restore@a; c=undo chat@a",
    "a repetition keeps the metadata": "a=learned; b=tag@a; c=say again@a",
    "what is private stays private": "a=said; b=confided; c=messages expire",
    "a filter sees the sources of a memory": "a=marked",
    # Tools
    "a late retry pays nothing": "a=paid by run; b=regenerate@a; c=retry@a",
    "a payment outlasts its turn": "a=paid; b=delete result@a; c=edit and take back@a; d=edit@a; e=retry@a",
    "an undo hides no payment in a session": "a=paid in session; b=compact; c=undo chat@a",
    "an undo hides no payment in a thread": "a=paid in langchain; b=undo chat@a",
    "an erasure reaches a look-up": "a=written; b=look up@a; c=erase statement@a",
    "an erasure reaches a tool's hits": "a=written; b=search with tool@a; c=erase statement@a",
    "an erased call leaves a note": "a=paid; b=erase call@a",
    # Holds
    "a hold puts off an erasure": "a=logged; b=hold; c=forget user; d=release; e=forget user",
    "a hold keeps a retired rule": "a=shared; b=ask about@a; c=hold; d=retire@a; e=month passes",
    "a hold keeps an old rule": "a=shared; b=ask about@a; c=hold; d=memories expire; e=delete memory@a",
    # Copies
    "a second import brings a reversal": "a=learned; b=undo chat@a; c=rehearse move; d=reverse undo; e=move",
    "a second import brings a regeneration": "a=said; b=rehearse move; c=regenerate@a; d=move",
    "messages survive round trips": "a=stopped; b=blocked; c=synced; d=rename; e=undo and reverse@a; f=rebuild",
    "memories survive round trips": "a=imported; b=filed by claude; c=retire@b; d=import own export; e=restore@b",
    "an undo takes only its own memories": "a=noted in chat; b=written for a year; c=undo chat@a; d=undo memory@b",
}
