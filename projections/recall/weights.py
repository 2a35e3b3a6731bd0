"""Every number that decides a ranking. `bench/README.md` says on which data they were chosen."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Weights:
    """What is added to a message's score is in standard deviations of the owner's messages."""

    # Memories and messages
    bm25_k1: float = 1.2
    bm25_b: float = 0.75
    rarity_power: float = 1.5
    stop_word: float = 0.2
    """What a stop word of the query counts, compared with another word that is as rare."""
    han_character: float = 0.5
    """What a single Chinese character of the query counts, compared with a pair that is as rare."""
    memory_meaning: float = 0.5
    message_meaning: float = 0.6
    """The share of meaning in a score; words have the rest."""
    least_readable: float = 0.02
    """Meaning counts by the share of the query that the model can read. So much is left to order what no word finds."""

    # Messages. Neighbours are the previous message, the one before it, the next, and the one after that.
    neighbours: tuple[float, ...] = (0.2, 0.1, 0.1, 0.05)
    after_question: float = 0.6
    """The weight of the previous message if it asks something."""
    alone: float = 1.0
    """What a message counts for itself in the place of a missing neighbour; a lone one, at least, for each."""
    speaker: float = 1.5
    date: float = 2.0
    half_life_before: float = 1.0
    half_life_after: float = 4.0
    """Days in which the gain of a named date halves. People tell of things after they happened."""
    length: float = 0.3
    best_length: int = 250
    longest: int = 4_000
    """Bytes. A message loses `length` times the logarithm of how much shorter or longer it is than the best."""
    lone_statement: float = 0.4
    """What a short statement gains instead, if it is all that a person said in its conversation."""
    lone_statement_in_prompt: float = 1.6
    """The same for a prompt. A request seldom shares a word with the preference that it needs, and gets few lines."""
    assistant: float = -1.25
    conversation: float = 0.25
    """The share of its conversation's best score that each message gains."""
    full_priors: int = 100
    """With fewer messages, no match can stand out by many deviations, so all that is not the text counts less."""

    # Equal texts
    copy_slack: float = 1.0
    """In a search, a newer copy stands for the best one unless its score is so much lower."""
    repeated_reply: float = 2.0
    """What a reply loses each time that the number of newer copies of its request doubles."""

    # Late interaction
    candidates: int = 40
    late: float = 0.6
    late_neighbours: tuple[float, ...] = (0.9, 0.8, 0.8, 0.7)

    # Context
    coverage: float = 0.5
    coverage_alone: float = 3.0
    """What the share of the query that a message's words cover adds to its cosine, and what it counts without one."""
    least_reason: float = 0.2
    """The reason that each message needs, and the strength at which the best one lets one message in."""
    doubling: float = 0.06
    """So much more strength lets twice as many messages in."""
    unseen_texts: int = 5
    """The owner's mean cosine is taken as if so many more texts had 0, because a few texts show no usual level."""
    small_talk_level: float = 0.9
    """For a turn that is surely small talk, cosines are counted from here instead of the owner's mean."""
    clear_match: float = 0.6
    """The strength, counted from the mean, that lets one message in however near a turn is to small talk."""
    whole_thread: float = -2.0
    """What a message loses that only a whole thread has found, and neither its request nor its last turn."""
    outside_period: float = 0.6
    memory_outside_period: float = 0.4
    """The strength, or a memory's score, with which a text passes that lies outside a selected period."""
    short_reply_bytes: int = 50
    readable: float = 0.5
    """If the model can read less of the query, its cosines say nothing about relevance."""
    adjacent: float = -2.0
    """The least score of a message next to a hit, compared with that hit."""
    cost: float = 0.6
    """What a line loses by the logarithm of its tokens."""
    inherited_messages: int = 3
    """How many messages a turn gets from the search for an earlier turn, which may have had another subject."""
    plan: float = 2.0
    """By how much a plan for the asked day leads the best other hit."""
    overview_step: float = 2.0
    """What each message of an overview loses against the next newer one. It exceeds any difference in `cost`."""
    statements_per_question: int = 3
    """An overview has one of the person's questions after so many of their statements."""

    # A sparing context
    later_strength: float = 0.5
    """The strength that a match needs after a conversation's first prompt."""
    lead: float = 0.25
    question_lead: float = 0.15
    """A later match must beat the running conversation by `lead`. An order's must beat the routine by as much."""
    sure_strength: float = 0.9
    """A question's match of this strength need not beat the routine."""
    sparing_places: int = 3
    sparing_memory: float = 0.25
    """The score that a memory needs."""


WEIGHTS = Weights()
