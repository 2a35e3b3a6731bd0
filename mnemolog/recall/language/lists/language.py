"""The format of a language's word lists and patterns.

Entries are separated by spaces, and `_` represents a space within a phrase. Case and accents are ignored. Patterns are
lowercase regular expressions. Time patterns can use the placeholders `<count>`, `<unit>`, `<weekday>`, `<day>`,
`<month>`, `<number>` (of a month) and `<year>`.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, eq=False, kw_only=True)
class Language:
    """The word lists and patterns that recall uses for one language."""

    spaced: bool = True
    """Whether words are separated by spaces."""
    greetings: str
    """Greetings and farewells."""
    thanks: str
    acknowledgements: str
    fillers: str
    """Filler words that can appear in small talk and carry no topic."""
    function_words: str
    """Function words, which carry no topic but are not small talk either."""
    first_person: str
    """First-person words, such as "I" and "my"."""
    talking: str
    """Words that refer to the conversation itself, as in "What did we discuss?"."""
    past: str
    """Words that have no topic of their own, but show that a question is about the past."""
    since: str
    """Words such as "since", which extend a period to the present."""
    between: str
    """Words such as "between", which join two times into one period."""

    counts: str
    """Number words, starting at one. In this and the next three lists, `/` separates alternative forms."""
    units: str
    """The words for day, week, month, year and weekend."""
    weekdays: str
    months: str
    dates: tuple[str, ...]
    """The patterns of dates, most specific first."""
    times: dict[str, str]
    """A pattern for each kind of relative time in `dates.py`, tried in order."""
    coming: dict[str, str]
    """A pattern for each kind of future day in `days.py`, tried in order."""
    coming_words: str
    """Keywords for finding texts that may match `coming` in the index. Weekdays and numbers are added separately."""

    # These patterns are matched against text without punctuation. Words are separated by spaces if `spaced` is true.
    recalling: str
    """Extra words to ignore in general questions about the user or past conversations."""
    about_person: str
    """A pattern for questions such as "What do you know about me?". `<verb>` matches up to two unknown words."""
    about_talk: str
    """A pattern for questions such as "What have we talked about?"."""
    about_plans: str
    """A pattern for questions such as "What do I have to do?". It is matched after the day is removed."""
    about_own_fact: str = ""
    """A pattern for a whole question such as "Where do I live?", which asks for a fact without stating one."""
    about_answer: str = ""
    """Matches questions such as "What did you recommend?".

    The input has one sentence per line, with " ?" for questions.
    """
    asking_again: str = ""
    """Extra words to ignore in questions about an earlier answer."""
    requests: str = ""
    """Matches questions and requests in languages that don't rely on question marks."""
