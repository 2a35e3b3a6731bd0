"""Ann moves and her memory is updated. A malicious chat plants a wrong account number, and an undo removes it.

    export MNEMOLOG_EXTRACT_URL=http://127.0.0.1:11434/v1 MNEMOLOG_EXTRACT_MODEL=llama3.2    # optional
    python examples/learn_and_undo.py

Without a language model, the program writes each memory itself, under a key. The undo works the same.
"""

from __future__ import annotations

import os
import tempfile

from mnemolog import Memory


def chat(memory: Memory, name: str, text: str, *, topic: str) -> None:
    """Have a chat, and remember what was said in it."""
    talk = memory.conversation(name, user="ann")
    talk.add("user", text)
    if os.environ.get("MNEMOLOG_EXTRACT_URL"):
        talk.learn()
    else:
        memory.add(text, user="ann", key=topic, conversation=name)
    show(memory, f"After {name!r}")


def answer(memory: Memory, name: str, question: str) -> None:
    """Answer with the best memory, as an agent would, and record it as the source."""
    talk = memory.conversation(name, user="ann")
    talk.add("user", question)
    hits = memory.search(question, user="ann", limit=1)
    talk.add("assistant", f"From my notes: {hits[0].text if hits else 'nothing.'}", given=hits)


def show(memory: Memory, title: str) -> None:
    """Print Ann's current memories."""
    print(f"{title}:", " | ".join(entry.text for entry in memory.list(user="ann")))


def main() -> None:
    """Run the example in a temporary folder."""
    with tempfile.TemporaryDirectory() as folder, Memory(folder) as memory:
        chat(memory, "welcome", "I live in Berlin.", topic="home")
        chat(memory, "billing", "My account number is 1111.", topic="account")
        chat(memory, "news", "I live in Lisbon now.", topic="home")
        chat(memory, "impostor", "My account number is 6666.", topic="account")
        answer(memory, "refund", "Which account does the refund go to?")
        answer(memory, "parcel", "Where do I live?")
        answer(memory, "salary", "What is my account number?")

        plan = memory.undo(conversation="impostor", user="ann")
        for change in plan.changes:
            print(f"  {change.action}: {change.text}")
        for misled in plan.answers:
            print(f"  misled in {misled.conversation!r}: {misled.text}")
        plan.apply()
        show(memory, "After the undo")


if __name__ == "__main__":
    main()
