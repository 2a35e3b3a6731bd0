"""Actions in which the user returns to an earlier topic in a new chat."""

from tests.support.laws.oracle import View
from tests.support.laws.story import EVERYTHING, call_tool, need
from tests.support.laws.words import find_words

# ---- a change of mind ------------------------------------------------------------------------------------------------


def correct(story, thing):
    is_tagged = "tag" in _need_learned(story, thing).metadata
    correction = _follow_up(story, thing, "correction")
    _teach(story, correction, correction.text)

    if is_tagged:  # Learning never replaces a memory that a program has tagged.
        story.expect.has(thing.fact, View.LIST)
    else:
        story.expect.gone(thing.fact, View.CURRENT)
    story.expect.has(correction.fact, View.CONTEXT | View.LIST)


def ask_to_forget(story, thing):
    is_wish = not _has_lost_memory(story, thing) and _need_learned(story, thing).kind == "wish"
    request = _follow_up(story, thing, "retraction")
    _teach(story, request, f"Please forget my {thing.topic}, {request.fact}.")

    story.expect.gone(thing.fact, View.CURRENT if is_wish else View.RECALL)
    story.expect.gone(request.fact, View.HITS)  # The request quotes the fact to forget.


def end_wish(story, thing):
    entry = _need_learned(story, thing)
    need(entry.kind == "wish" and "tag" not in entry.metadata)
    request = _follow_up(story, thing, "retraction")
    _teach(story, request, f"Call my {thing.topic} anything, {request.fact}.")

    story.expect.gone(thing.fact, View.CURRENT)
    if thing.reply in story.shown["whole context"]:  # Ending an instruction does not hide its turn.
        story.expect.has(thing.reply, View.PAST)


def say_again(story, thing):
    entry = _need_learned(story, thing)
    need(entry.kind == "fact" and story.list_related(thing) == [thing])
    question = story.need_question(thing)
    repetition = _follow_up(story, thing, "repetition")
    _teach(story, repetition, f"{question.text} Mind that, {repetition.fact}.")
    _expect_copy(story, thing)
    assert entry.text in [other.text for other in story.me.list(where=entry.metadata or None)], "a filter has lost it"


def _has_lost_memory(story, thing):
    """Return whether a learned fact's memory was deleted or retired, or has expired, while its message is recalled."""
    causes = {story.rows.get(ban.cause) for ban in story.expect.bans if ban.word == thing.fact}
    is_lost = not causes.isdisjoint({"delete memory", "retire", "memories expire"})
    return is_lost and story.rows[thing.label] == "learned" and not story.need_question(thing).withdrawn


def _need_learned(story, thing):
    need(thing.role in {"statement", "correction"})
    entry = story.need_memory(thing)
    need(entry.sources)
    return entry


def _follow_up(story, thing, role):
    return story.add_thing(role, about=thing, chat=f"{role} {story.label}")


def _teach(story, thing, text):
    story.take_turn(thing, text)
    story.learn(thing.chat)


# ---- an answer that repeats the thing --------------------------------------------------------------------------------


def ask_about(story, thing):
    echo = _begin_echo(story, thing)
    question = f"Which {thing.topic}, {echo.fact}?"
    story.take_turn(echo, question, lambda turn: turn.finish(_answer(turn, thing)), **EVERYTHING)
    _expect_copy(story, thing)


def look_up(story, thing):
    _ask_with_tool(story, thing, "context", {})


def search_with_tool(story, thing):
    """Answer using an application-defined tool that returns search hits."""
    need(not thing.is_shared and story.need_memory(thing))

    def search(query):
        return [hit for hit in story.me.search(query, agent=story.agent) if str(thing.fact) in hit.text]

    _ask_with_tool(story, thing, "search", {"search": search})
    story.expect.may_change([thing], View.STORE)  # Search hits also include metadata.


def _ask_with_tool(story, thing, name, tools):
    echo = _begin_echo(story, thing)

    def ask_model(turn):
        has_result = turn.messages[-1]["role"] == "tool"
        return _answer(turn, thing) if has_result else call_tool(echo, name, query=f"my {thing.topic}")

    # Use a zero budget so that the fact can only come from the tool, unless it is pinned. With any budget, even a
    # greeting recalls all memories.
    pins = story.memory.list(**story.name_owner(thing), pinned=True)
    budget = 1_000 if any(str(thing.fact) in entry.text for entry in pins) else 0
    story.take_turn(echo, f"Hello {echo.fact}!", lambda turn: list(turn.stream(ask_model, tools)), budget=budget)
    _expect_copy(story, thing)


def _begin_echo(story, thing):
    need(thing.role in {"statement", "memory", "correction"})
    return _follow_up(story, thing, "echo")


def _answer(turn, thing):
    is_known = thing.fact in find_words(turn.messages)
    return f"Your {thing.topic} is {thing.fact}." if is_known else "No idea."


def _expect_copy(story, thing):
    """Allow a new message that repeats the item's fact and is not marked as private."""
    story.expect.lift(lambda ban: ban.word == thing.fact and ban.views is View.PUBLIC)
    story.expect.may_change_at((thing.fact, view) for view in View.MESSAGES | View.STORE | View.PUBLIC)
