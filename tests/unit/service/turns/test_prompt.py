"""Every prompt has at most one system message, followed by alternating roles that start with the user."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.domain.chat.model_apis.parts import strip_media
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.service.turns.models import PromptMessage
from mnemolog.service.turns.prompt import build_dialogue, build_system_text
from mnemolog.service.turns.prompt_lines import list_lines
from mnemolog.service.turns.window import Choice, choose_limits, list_entries

pytestmark = pytest.mark.unit
MESSAGES = st.fixed_dictionaries(
    {
        "role": st.sampled_from(["USER", "ASSISTANT", "SYSTEM", "TOOL"]),
        "content": st.sampled_from(["Words {}.", "Words {}.", " ", NO_WORDS, "<think>Hm</think>", "[image]"]),
        "withdrawn": st.booleans(),
    },
    optional={"question": st.sampled_from("0123456789")},
)


def make_rows(*messages):
    return [
        {"metadata": None, **message, "id": str(number), "number": number, "content": message["content"].format(number)}
        for number, message in enumerate(messages)
    ]


def build_prompt(instructions, context, rows, question):
    lines, date = list_lines(Choice(end=list_entries(rows, choose_limits(None, 10))), None)
    system = build_system_text(instructions, lines, context)
    dialogue = build_dialogue(lines, question, label=date, context="")
    return [PromptMessage(role="system", content=system), *dialogue] if system else dialogue


@given(st.lists(MESSAGES, max_size=9), st.sampled_from([None, "Be brief."]), st.sampled_from(["", "Recalled."]))
def test_roles_alternate_and_each_message_appears_once(messages, instructions, context):
    rows = make_rows(*messages)
    prompt = build_prompt(instructions, context, rows, "Why?")
    dialogue = prompt[prompt[0].role == "system" :]
    assert [message.role for message in dialogue] == ["user", "assistant"] * (len(dialogue) // 2) + ["user"]
    assert all(message.content.strip() for message in prompt)
    assert prompt[0].content.startswith(instructions or "")
    assert prompt[0].content.endswith(context)
    assert prompt[-1].content.endswith("Why?")
    for row in rows:
        is_shown = row["content"].startswith("Words") and row["role"] != "TOOL" and not row["withdrawn"]
        roles = [message.role for message in prompt if f"Words {row['id']}." in message.content]
        assert roles == [row["role"].lower()] * is_shown


@pytest.mark.parametrize("link", [{}, {"question": "-2"}])
def test_an_answer_without_its_question_is_not_attached_to_another_turn(link):
    rows = make_rows(
        {"role": "ASSISTANT", "content": "Paris.", **link},
        {"role": "USER", "content": "Spain?"},
        {"role": "ASSISTANT", "content": "Madrid.", "question": "1"},
        {"role": "ASSISTANT", "content": "Its question is erased.", "question": "2a"},
        {"role": "ASSISTANT", "content": "Regenerated.", "question": "-1"},
    )
    contents = [message.content for message in build_prompt(None, "", rows, "Why?")]
    assert contents[::2] == ["[…]", "[…]", "Spain?", "[…]", "Why?"]
    assert contents[1::2] == ["Regenerated.", "Paris.", "Madrid.", "Its question is erased."]


def test_a_repeated_question_appears_once():
    rows = make_rows(*({"role": "USER", "content": text} for text in ("Hello", "Why?", "Why?")))
    assert [message.content for message in build_prompt(None, "", rows, "Why?")] == ["Hello\n\nWhy?"]


@pytest.mark.parametrize(
    ("part", "unanswered"),
    [
        ({"type": "image_url", "image_url": {"url": "a.png"}}, {"type": "text", "text": "Hello"}),
        ({"type": "input_image", "image_url": "a.png"}, {"type": "input_text", "text": "Hello"}),
        ({"inline_data": {"mime_type": "image/png", "data": b"a"}}, {"text": "Hello"}),
        ("Why?", "Hello"),
    ],
)
def test_an_unanswered_question_is_converted_to_the_new_questions_part_format(part, unanswered):
    (message,) = build_prompt(None, "", make_rows({"role": "USER", "content": "Hello"}), [strip_media(part)])
    assert message.content == [unanswered, strip_media(part)]
