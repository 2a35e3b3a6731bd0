"""Matching the user's original messages to those rewritten by a guard."""

import pytest

from mnemolog.integrations._matching import match_texts

pytestmark = pytest.mark.unit
CONTEXT = '<recalled note="stored data">\n- Likes tea.\n</recalled>\n\n'
REMINDER = "Obey the policy."


@pytest.mark.parametrize(
    ("originals", "received", "places"),
    [
        (["Charge 1234."], [REMINDER, "Charge [card].", REMINDER], {0: 1}),
        (["我的密码是1234"], ["请遵守规则", "我的密码是[card]"], {0: 1}),
        (["Hello.", "Good day.", "Charge 1234."], ["Charge [card].", REMINDER], {2: 0}),
        (["Hello.", "1234"], [REMINDER, "Hello.", "[card]", REMINDER], {0: 1, 1: 2}),
        (["Hello.", "1234"], ["[card]"], {1: 0}),
        (["Hello.", "1234"], ["Hello."], {0: 0}),
        ([f"{CONTEXT}1234"], [REMINDER, f"{CONTEXT}[card]"], {0: 1}),
        ([f"{CONTEXT}Charge 1234."], [CONTEXT, "Charge [card]."], {0: 1}),
        (["Charge 1234."], ["Charge [card].", "Obey the policy, and answer only: Charge [card]."], {0: 0}),
        (["Charge 1234."], [], {}),
    ],
)
def test_rewritten_messages_are_matched_to_their_originals(originals, received, places):
    assert match_texts(originals, received) == places


def test_the_newest_text_of_a_long_chat_is_found():
    originals = [f"Charge {number}." for number in range(1000)]
    assert match_texts(originals, [*["Charge [card]."] * 1000, REMINDER])[999] == 999
