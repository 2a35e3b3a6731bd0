"""Prompts for the reader and judge. Neither is told which system produced a context or answer."""

from __future__ import annotations

from bench.answers.people import Question

READING = """\
You are an assistant with a memory of your user. With each question comes what the memory has recalled, which may be \
nothing.

- Rely on what was recalled and on general knowledge. Do not rely on anything that you know of a public data set.
- Be specific: give the names, figures and dates. Count a day such as "last Friday" from the date of its line.
- Give every item of a list that you have evidence for. Give code or a draft that the user wants again as it was. Keep \
any other answer within 180 words.
- Respect the wishes that the user has stated. If statements contradict each other, say so; if a later one updates an \
earlier one, follow the later.
- If you have no evidence for something about the user's past, say that. A reasonable inference counts as evidence.
"""

GRADING = """\
You grade an answer against the points that a right answer makes. Judge each point alone, by its meaning. Style and \
length do not count, and a figure or a date may have any equal form.

- A point gets 1 if the answer makes it, 0 if it does not, and 0.5 if it makes it in part or hedges between a right \
and a wrong value.
- A point that says that there is no information is made by an answer that says so and invents nothing.
- A point marked "all or nothing" gets 1 or 0. If it lists several things, the answer needs at least half of them, and \
must contradict none.
"""


def format_question(question: Question, context: str) -> str:
    """Return a reader's request."""
    return f"{context}\n\nQUESTION: {question.text}".lstrip()


def format_points(question: Question) -> str:
    """Return the question and its points, for a judge. LoCoMo has one short answer, and no partial credit."""
    strictness = " (all or nothing)" if question.source == "locomo" else ""
    points = [f"POINT {number}{strictness}: {point}" for number, point in enumerate(question.points, 1)]
    return "\n".join([f"QUESTION: {question.text}", *points])
