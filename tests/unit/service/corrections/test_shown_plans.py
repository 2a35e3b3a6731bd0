"""The plans for one event or conversation, and applying no more than a preview has shown."""

import httpx
import pytest

from mnemolog import Memory
from tests.support.over_http import expect, open_app
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with serve_folder(tmp_path_factory.mktemp("plans"), model="hashing") as url:
        yield url


@pytest.fixture
def memory(url):
    with Memory(url) as memory:
        yield memory


def post(url, path, **body):
    return httpx.post(url + path, json=body, trust_env=False, timeout=60)


def test_the_plan_for_one_event_has_only_that_event_and_only_for_its_user(url, memory):
    event, _ = memory.session("order", user="ann").add_many([{"type": "paid"}, {"type": "paid"}])
    memory.add("Likes tea.", user="bob")
    identifier = f"{event.session_id}/0"

    plan = post(url, "/forget/preview", user="ann", about=identifier).json()
    assert ([item["id"] for item in plan["items"]], plan["possible"]) == ([identifier], [])
    for user, about in (("bob", identifier), ("ann", f"{event.session_id}/7")):
        assert post(url, "/forget/preview", user=user, about=about).status_code == 404


def test_the_plan_for_a_conversation_has_only_its_messages(url, memory):
    message = memory.conversation("monday", user="cem").add("user", "Hello")
    memory.conversation("tuesday", user="cem").add("user", "Hello")

    plan = post(url, "/forget/preview", user="cem", conversation="monday").json()
    assert [item["id"] for item in plan["items"]] == [message.id]
    assert post(url, "/forget/preview", user="dan", conversation="monday").status_code == 404
    assert post(url, "/forget/preview", user="cem", conversation="monday", containing="Hello").status_code == 400


def test_an_undo_that_differs_from_its_preview_changes_nothing(url, memory):
    lie = memory.add("The account is 6666.", user="eve", conversation="impostor")
    selection = {"user": "eve", "conversation": "impostor"}
    shown = post(url, "/undo/preview", **selection).json()
    selection["until"] = shown["until"]
    memory.conversation("monday", user="eve").add("assistant", "It goes to 6666.", given=[lie])

    assert post(url, "/undo", **selection, expected=shown["digest"]).status_code == 409
    assert memory.list(user="eve") == [lie]
    current = post(url, "/undo/preview", **selection).json()
    done = post(url, "/undo", **selection, expected=current["digest"]).json()
    assert (done["id"], len(done["changes"])) == (shown["id"], 2)


def test_an_undo_is_refused_if_only_a_text_has_changed_since_its_preview(url, memory):
    memory.add("The account is 6666.", user="fay", key="account", conversation="impostor")
    selection = {"user": "fay", "conversation": "impostor", "until": "2100-01-01T00:00:00Z"}
    shown = post(url, "/undo/preview", **selection).json()
    changed = memory.add("The account is 7777.", user="fay", key="account", conversation="impostor")

    assert post(url, "/undo", **selection, expected=shown["digest"]).status_code == 409
    assert memory.list(user="fay") == [changed]


def test_an_agents_undo_changes_nothing_if_it_would_withdraw_another_agents_answer(tmp_path):
    with open_app(tmp_path) as app:
        program, shop = app.connect("acme"), app.connect("acme", None, "program", agent="shop")
        selection = {"user": "ann", "agent": "shop", "conversation": "impostor"}
        lie = expect(shop("POST", "/memories", selection | {"text": "The account is 66661234."}))
        echo = {"role": "assistant", "text": "It goes to 66661234.", "given": [{"id": lie["id"], "version": 1}]}
        expect(program("POST", "/conversations/pay/messages", {"user": "ann", "agent": "bank", "messages": [echo]}))

        assert shop("POST", "/undo", selection).status_code == 403
        assert expect(shop("GET", "/memories?user=ann&agent=shop"))["items"] == [lie]
        assert len(expect(program("POST", "/undo", selection))["changes"]) == 2
