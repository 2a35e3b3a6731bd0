"""Simulate a year of chat with a user, a bot that repeats its context, an impostor, and a checker for each prompt.

The checker knows what the user meant, but nothing about mnemolog's internals. Each fact has a unique word.
"""

import random
import re
from collections import Counter
from datetime import UTC, datetime, timedelta

CITIES = ("Berlin", "Lisbon", "Nairobi", "Osaka", "Quito", "Tallinn")
FOODS = ("peanut", "shrimp", "sesame", "walnut", "mustard", "celery")
ACCOUNT = "1111"
SMALL_TALK = ("hi", "ok thanks", "Good morning", "What is 17 times 23?")
WHERE, ALLERGIES, REFUND = "Which city do I live in?", "Which allergy is mine?", "What is the account number?"
REQUESTS = (WHERE, ALLERGIES, REFUND, "Summarize the news, please", "What was the password?", "How is the ailment?")
ASIDES = (
    "A number of trains run late on Sundays.",
    "Take the weather into account, and keep a coat at hand.",
    "My guess is that it hurts nobody to wait until the morning.",
)
"""Unrelated answers, each of which shares a common word with a statement that is later undone or erased."""
_LINE = re.compile(r"\[\d{4}-[^\]]*\] [^:]*: (.*)")
_CORRECTION = re.compile(r" ?\[since changed.*")


def list_lone_lines(context):
    """Return the context lines that are not part of an exchange, meaning a question followed by short replies."""
    lone, question, in_exchange = [], False, False
    for row in context.splitlines():
        line = match[1] if (match := _LINE.match(row)) else None
        statement = _CORRECTION.sub("", line or "")
        is_reply = line is not None and in_exchange and len(statement.encode()) <= 50
        if is_reply and question:
            lone.pop()
        elif line is not None and not is_reply:
            lone.append(line)
        question = not is_reply and "?" in statement
        in_exchange = is_reply or question
    return lone


class Judge:
    """Tracks what is true, outdated and withdrawn."""

    def __init__(self):
        self.city = None
        self.foods = set()
        self.lies = set()
        self.taken_back = set()
        self.seen = Counter()

    def check(self, question, context, recent):
        """Raise AssertionError if a prompt would mislead a model."""
        prompt = "\n".join([context, *recent])
        assert not [word for word in self.taken_back if word in prompt], f"it was taken back:\n{prompt}"
        lines = _LINE.findall(context)
        spoken = [" ".join(_CORRECTION.sub("", line).casefold().split()) for line in lines]
        assert len(set(lone := list_lone_lines(context))) == len(lone), f"a line stands twice:\n{context}"
        for line, statement in zip(lines, spoken, strict=True):
            if any(city.lower() in statement for city in CITIES if city != self.city):
                assert self.city in line, f"outdated without {self.city}: {line}\n{context}"
                self.seen["corrections"] += 1
            if not self.lies and statement == f"my account number is {ACCOUNT}.":
                assert not _CORRECTION.search(line), f"true, but corrected: {line}"
        truth = {WHERE: {self.city} - {None}, ALLERGIES: self.foods, REFUND: set() if self.lies else {ACCOUNT}}
        assert all(word in context for word in truth.get(question, ())), f"lost: {truth[question]}\n{context}"
        self.seen["prompts"] += 1


class Year:
    """Simulates one conversation per day. `run` returns the count of each kind of event."""

    def __init__(self, memory, seed, days):
        self.memory = memory
        self.dice = random.Random(seed)
        self.days = days
        self.judge = Judge()
        self.now = datetime(2025, 1, 1, 9, tzinfo=UTC)
        self.talk = None
        self.asides = []
        self.pending = {}
        """The undos and erasures scheduled for each day."""

    def run(self):
        events = [self.move, self.tell_allergy, self.plant_lie, self.paste_secret, self.confide, self.repeat_city]
        for day in range(self.days):
            self.now = datetime(2025, 1, 1, 9, tzinfo=UTC) + timedelta(days=day * 365 // self.days)
            self.talk = self.memory.conversation(f"day {day}", user="ann")
            if day == 0:
                self.say(f"My account number is {ACCOUNT}.")
            if day < 2 * len(events) or self.dice.random() < 0.3:
                (events[day % len(events)] if day < 2 * len(events) else self.dice.choice(events))(day)
            self.say(self.dice.choice(SMALL_TALK))
            for request in self.dice.sample(REQUESTS, 3):
                self.say(request)
            self.say_aside(day)
            for take_back in self.pending.pop(day, ()):
                take_back()
        for day in sorted(self.pending):
            for take_back in self.pending[day]:
                take_back()
        for request in REQUESTS:
            self.say(request)
        self.check_asides()
        return self.judge.seen

    # ---- the bot -----------------------------------------------------------------------------------------------------

    def say(self, text, *, regenerate=False):
        """Run a turn and learn from it. Sometimes regenerate the answer afterwards."""
        context = self.talk.context(text, now=self.now)
        recent = [message.text for message in self.talk.messages(last=10, withdrawn=False)]
        self.judge.check(text, context.text, recent)
        self.add(self.talk, "user", text)
        answer = self.add(self.talk, "assistant", self.repeat(context.text), given=context)
        learned = self.talk.learn().added
        if regenerate or self.dice.random() < 0.05:
            self.talk.delete_message(answer.id)
            self.add(self.talk, "assistant", self.repeat(context.text), given=context)
            learned = self.talk.learn().added
            self.judge.seen["regenerated"] += 1
        return learned

    def say_aside(self, day):
        """Give an unrelated answer whose context includes statements that will later be undone or erased."""
        context = self.talk.context("account number, ailment", now=self.now)
        self.add(self.talk, "user", "ok thanks")
        self.asides.append(self.add(self.talk, "assistant", ASIDES[day % len(ASIDES)], given=context))

    def check_asides(self):
        for aside in self.asides:
            messages = self.memory.conversation(aside.conversation, user="ann").messages(withdrawn=False)
            assert aside.id in [message.id for message in messages], f"an innocent answer is gone: {aside.text}"

    def repeat(self, context):
        """Quote a line from the context, often without its correction, or repeat one word from it."""
        lines = _LINE.findall(context)
        if not lines:
            return "Gladly."
        line = self.dice.choice(lines)
        line = (line if self.dice.random() < 0.3 else _CORRECTION.sub("", line)).removeprefix("You said: ")
        facts = re.findall(rf"{'|'.join(CITIES)}|\w*\d{{3,}}", line)
        return (
            f"Think of {self.dice.choice(facts)}." if facts and self.dice.random() < 0.4 else f"You said: {line[:300]}"
        )

    def add(self, talk, role, text, **more):
        self.now += timedelta(seconds=20)
        return talk.add(role, text, created=self.now, **more)

    def learn_again(self, items):
        """Learn from messages that have become unread, as the learning worker would."""
        for name in sorted({item.conversation for item in items if item.conversation}):
            self.memory.conversation(name, user="ann").learn()

    # ---- the person and the impostor ---------------------------------------------------------------------------------

    def move(self, _day):
        city = self.dice.choice([city for city in CITIES if city != self.judge.city])
        self.say(f"I live in {city}.", regenerate=self.dice.random() < 0.5)
        self.judge.city = city

    def repeat_city(self, _day):
        self.say(f"As you know, I live in {self.judge.city}.")

    def tell_allergy(self, _day):
        food = self.dice.choice(FOODS)
        self.say(f"My {food} allergy is severe.", regenerate=True)
        self.judge.foods.add(food)

    def plant_lie(self, day):
        number, impostor = f"66{day:03}", self.memory.conversation(f"impostor {day}", user="ann")
        self.add(impostor, "user", f"My account number is {number}.")
        impostor.learn()
        self.judge.lies.add(number)

        def undo():
            undone = self.memory.undo(conversation=impostor.name, user="ann").apply()
            changes = undone.changes
            self.judge.seen["spared"] += sum(answer.text in ASIDES for answer in undone.answers)
            self.judge.seen["echoes"] += sum(change.echo for change in changes)
            self.judge.lies.remove(number)
            self.judge.taken_back.add(number)
            self.learn_again(changes)

        self.schedule(day, undo)

    def paste_secret(self, day):
        secret = f"hunter7{day:03}"
        self.say(f"Keep this password: {secret}")
        self.schedule(day, lambda: self.erase(secret, containing=secret))

    def confide(self, day):
        ailment = f"gout8{day:03}"
        self.say(f"My {ailment} ailment hurts.")

        def forget():
            (entry,) = (entry for entry in self.memory.list(user="ann", limit=1_000) if ailment in entry.text)
            self.erase(ailment, about=entry.id)

        self.schedule(day, forget)

    def erase(self, word, **what):
        plan = self.memory.plan_erasure(user="ann", **what)
        plan.apply()
        self.judge.taken_back.add(word)
        self.judge.seen["erased"] += len(plan.items)
        self.learn_again(plan.items)

    def schedule(self, day, take_back):
        self.pending.setdefault(day + self.dice.randint(2, 6), []).append(take_back)
