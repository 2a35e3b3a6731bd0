"""Decide which lines are shown to the model with a date, and detect invented dates in its output.

Small models copy a line's date into the memory, so "I cycle to work" becomes "cycles to work on March 5, 2025". English
lines therefore only include a date if they mention a relative time. Lines in other languages always do.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime, tzinfo

from mnemolog.domain.values.times import to_text

_WEEKDAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
"""Always in English, regardless of the locale."""
_WEEKDAY = "|".join(_WEEKDAYS)
_MONTH = "January|February|March|April|May|June|July|August|September|October|November|December"
_SHORT_NAME = "Jan|Feb|Mar|Apr|Jun|Jul|Aug|Sept?|Oct|Nov|Dec|Mon|Tues?|Wed|Thu|Thurs|Fri|Sat|Sun"
_PERIOD = (
    "morning|afternoon|evening|night|hour|day|week|weekend|fortnight|month|quarter|term|semester|year"
    "|spring|summer|autumn|fall|winter|Christmas|Easter"
)
_ENGLISH = re.compile(r"\b(?:(?-i:I)|my|the|and|with|you|this|that|have)\b", re.IGNORECASE)
"""A common English word. "I" must be a capital, because "i" is a word in other languages."""
_RELATIVE_TIME = re.compile(
    rf"\b(?:today|tonight|tomorrow|tmrw?|yesterday|ago|{_WEEKDAY}|{_MONTH}|(?-i:{_SHORT_NAME})"
    rf"|(?:last|past|this|next|coming|other|in|within|end of)(?: \w+){{0,3}} (?:{_PERIOD})s?"
    r"|\d\d?(?:st|nd|rd|th)|\d\d?/\d\d?)\b",
    re.IGNORECASE,
)
"""Matches a relative time, such as "tomorrow", "Friday", "Oct", "in two weeks", "3rd" or "4/5".

Short names must be capitalised, so that "sat" and "sun" do not match.
"""
_CALENDAR_WORD = re.compile(rf"\b({_WEEKDAY}|{_MONTH}|(?:19|20)\d\d)s?\b")  # "Monday", "June" or "2025"
_WEEKLY = re.compile(rf"\b(?:every|each) ({_WEEKDAY})\b|\b({_WEEKDAY})s\b")  # "every Monday" or "Mondays"
_DAY = r"\d\d?(?:st|nd|rd|th)?"
_DATE = re.compile(
    rf"\b(?:\d{{4}}-\d\d(?:-\d\d)?|\d\d?[./]\d\d?[./]\d{{4}}|{_WEEKDAY}"
    rf"|(?:{_DAY} (?:of )?)?(?:{_MONTH})(?: {_DAY})?(?:,? \d{{4}})?)\b"
)
"""A date as models write it: "2025-06-10", "10.6.2025", "Tuesday", "10 June 2025" or "June 10th, 2025"."""
_ABBREVIATION_LETTERS = 3  # Compare prefixes of this length, so that "tue" counts as mentioning Tuesday.


def choose_date(text: str, time: int, zone: tzinfo) -> str | None:
    """Return the date to show the model for a line, or None if the line doesn't need one.

    The date includes the weekday, so that the model can resolve "next Tuesday".
    """
    if is_english(text) and not _RELATIVE_TIME.search(text):
        return None
    moment = datetime.fromisoformat(to_text(time))
    with suppress(OverflowError):  # Stay in UTC if the conversion would go out of range.
        moment = moment.astimezone(zone)
    return f"{moment.date()} {_WEEKDAYS[moment.weekday()]}"


def is_english(text: str) -> bool:
    """Guess whether a text is English by looking for common words."""
    return bool(_ENGLISH.search(text))


def strip_dates(sentence: str) -> str:
    """Return a sentence without its dates."""
    return _DATE.sub("", sentence)


def invents_time(sentence: str, said: str, *, is_dated: bool) -> bool:
    """Return whether a sentence mentions a time that the conversation doesn't support.

    If the model saw no date, any year, month or weekday must have been mentioned. If it did, we only check for invented
    weekly habits.
    """
    if not is_dated:
        names = _CALENDAR_WORD.findall(sentence)
    elif is_english(said):
        names = [single or plural for single, plural in _WEEKLY.findall(sentence)]
    else:  # We can't check other languages, because the model may have translated the weekday.
        return False
    prefixes = {name if name.isdigit() else name[:_ABBREVIATION_LETTERS] for name in names}
    return not all(re.search(rf"\b{prefix}", said, re.IGNORECASE) for prefix in prefixes)
