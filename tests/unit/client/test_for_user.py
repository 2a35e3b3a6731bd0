"""A user view or a conversation cannot access other users' data.

`tests/sdk/test_for_user.py` repeats these checks on servers. Add each new public client method to a method table.
"""

import asyncio
import inspect

import pytest

from mnemolog.client import (
    AsyncMemory,
    AsyncUserMemory,
    Conversation,
    Invalid,
    Memory,
    MnemologError,
    NotAllowed,
    UserMemory,
)
from tests.support.view_stories import (  # noqa: F401 -- pytest collects them here
    BY_ID,
    BY_USER,
    NEED_A_MODEL,
    REFUSED,
    ann,
    bob,
    newcomer,
    stored_bob,
    test_a_borrowed_async_view_stays_restricted_and_does_not_close_the_client,
    test_a_conversation_erases_only_its_own_messages,
    test_a_plan_stays_with_its_person_whoever_applies_it,
    test_a_title_is_exported_undone_and_erased_like_a_message,
    test_a_view_forgets_with_a_receipt_and_names_nobody_else,
    test_an_account_that_never_chatted_is_exported_and_forgotten,
    test_an_answer_that_names_another_persons_id_shows_nothing_of_it,
    test_an_import_stays_with_its_person,
    test_another_persons_id_is_missing,
    test_conversations_come_in_pages,
    test_each_person_has_idempotency_keys_of_their_own,
    test_newest_first_is_the_reverse_of_every_list_of_memories,
    test_no_argument_widens_a_view,
    test_renaming_changes_the_title_but_no_message,
    test_scrolling_back_is_not_disturbed_by_new_erased_or_hidden_messages,
    test_the_rest_of_the_tenant_is_out_of_reach,
    view,
)

pytestmark = pytest.mark.unit

TESTED_ALONE = {"people", "retention", "close", "publisher", "wait_visible"}


@pytest.fixture(scope="module")
def memory(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("views"), model="hashing") as opened:
        yield opened


def test_every_public_method_is_covered_by_a_user_view_test():
    def list_methods(kind):
        return {name: method for name, method in inspect.getmembers(kind, inspect.isfunction) if name[0] != "_"}

    methods = list_methods(UserMemory)
    names = {*methods, *(f"Conversation.{name}" for name in list_methods(Conversation))}
    assert names == {*BY_ID, *BY_USER, *NEED_A_MODEL, *REFUSED, *TESTED_ALONE}
    assert list_methods(AsyncUserMemory).keys() == list_methods(Memory).keys() == methods.keys()
    naming_a_user = {name for name in methods if "user" in inspect.signature(methods[name]).parameters}
    assert naming_a_user <= {*BY_USER, *REFUSED}


@pytest.mark.parametrize("user", [None, "", " \n", True, ["ann"]])
def test_a_view_needs_a_user_name(memory, user):
    for client in (memory, memory.for_user("ann")):
        with pytest.raises(Invalid, match="user"):
            client.for_user(user)


def test_a_user_view_cannot_create_a_publisher(memory):
    with pytest.raises(NotAllowed, match="cannot publish"):
        memory.for_user("ann").publisher()


def test_a_view_is_closed_with_its_client(tmp_path):
    async def use_closed_view():
        async with AsyncMemory(tmp_path, model="hashing") as memory:
            view = memory.for_user(42)
            assert (await view.add("Hello.")).user == view.user == "42"
        await view.count()

    with pytest.raises(MnemologError, match="closed"):
        asyncio.run(use_closed_view())
