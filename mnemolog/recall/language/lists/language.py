"""The form in which a language's words and patterns are written.

Lists are separated by spaces, and `_` stands for a space within a phrase. Case and accents are ignored. Patterns are
regular expressions in lower case. Those of times have the placeholders `<count>`, `<unit>`, `<weekday>`, `<day>`,
`<month>`, `<number>` (of a month) and `<year>`.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, eq=False, kw_only=True)
class Language:
    """The word lists and patterns that recall uses for one language."""

    spaced: bool = True
    """Whether spaces separate its words."""
    greetings: str
    """Greetings and farewells."""
    thanks: str
    acknowledgements: str
    fillers: str
    """Words that may stand in small talk, and that name no subject."""
    function_words: str
    """Further words that name no subject, but turn small talk into a request."""
    first_person: str
    """Words by which people speak of themselves."""
    talking: str
    """Words for the conversation itself: "What did we discuss?" names no subject."""
    past: str
    """Further words that name no subject, and show that a question looks back."""
    since: str
    """Words that make a time last until now."""
    between: str
    """Words that make two times the ends of one period."""

    counts: str
    """The numbers from one on. Here and in the next three lists, `/` separates the forms of one entry."""
    units: str
    """Day, week, month, year, weekend."""
    weekdays: str
    months: str
    dates: tuple[str, ...]
    """The patterns of dates, most specific first."""
    times: dict[str, str]
    """A pattern for each kind of relative time that `dates.py` knows. They are tried in this order."""
    coming: dict[str, str]
    """A pattern for each kind of coming day that `days.py` knows. They are tried in this order."""
    coming_words: str
    """Words by which the index finds a text with such a pattern, apart from weekdays and the numbers of dates."""

    # The following patterns are matched against words without punctuation, separated by spaces if the language has any.
    recalling: str
    """Further words that name no subject in a question about the person or about all earlier talk."""
    about_person: str
    """A pattern for questions such as "What do you know about me?". `<verb>` takes up to two unknown words."""
    about_talk: str
    """A pattern for questions such as "What have we talked about?"."""
    about_plans: str
    """A pattern for questions such as "What do I have to do?", from which the day has been removed."""
    about_own_fact: str = ""
    """A pattern for a whole question such as "Where do I live?", which asks for a fact and tells none."""
    about_answer: str = ""
    """A pattern for "What did you recommend?". Each sentence is a line, which ends with " ?" if it is a question."""
    asking_again: str = ""
    """Further words that name no subject in such a question."""
    requests: str = ""
    """A pattern for questions and requests, in a language that marks them by words rather than by a question mark."""
