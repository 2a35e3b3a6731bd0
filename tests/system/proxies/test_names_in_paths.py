"""A request reaches the user that it names, or fails: directly, behind nginx's defaults, and as the manual advises."""

import json
import ssl
from contextlib import ExitStack, suppress
from dataclasses import replace
from urllib.parse import quote

import httpx
import pytest

from mnemolog import Memory
from mnemolog.api import ROUTES
from mnemolog.cli.main import main
from mnemolog.client import Invalid, MnemologError, NotFound, personal_data
from mnemolog.client.requests import make_request
from mnemolog.domain.values.schema import NAME_LIMIT
from mnemolog.gateway import app
from mnemolog.gateway.responses import answer
from tests.support.certificates import Authority
from tests.support.nginx import proxy_as_in_manual, proxy_with_defaults
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.system
USER_ROUTES = [operation for operation in app.operations() if "{user}" in operation.path]
LAST_SEGMENTS = sorted({route.path.partition("{user}")[2] for route in USER_ROUTES} - {""})
KEPT_NAMES = ["lea", "a/b", " ü ?#&+;\\\n", "%2F", "%252e", *(f"lea{segment}" for segment in LAST_SEGMENTS)]
"""Names that work even behind nginx's defaults."""
REWRITTEN_NAMES = ["/lea", "lea/", "https://login.example/u/7", "x/../lea", ".", "..", "../memories", "../health/live"]
LONGEST_NAME = "/" + "😀" * (NAME_LIMIT - 1)


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


def enter_proxies(stack, url, authority):
    """Return the server's URL for each way to reach it."""
    return {
        "direct": url,
        "defaults": stack.enter_context(proxy_with_defaults(url)).url,
        "manual": stack.enter_context(proxy_as_in_manual(url, authority)).url,
    }


@pytest.fixture(scope="module")
def echoing(tmp_path_factory, authority):
    """Serve the real route table, with handlers that only report which route and name a request has reached."""

    def echo(operation):
        async def handle(call):
            return answer([operation.operation_id, *call.request.path_params.values()])

        return replace(operation, handle=handle)

    table = [echo(operation) for operation in app.operations()]
    with ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(app, "operations", lambda: table)
            url = stack.enter_context(serve_folder(tmp_path_factory.mktemp("echo") / "data"))
        yield enter_proxies(stack, url, authority)


@pytest.fixture
def urls(tmp_path, authority):
    with ExitStack() as stack:
        yield enter_proxies(stack, stack.enter_context(serve_folder(tmp_path / "data")), authority)


def build_request(route, user):
    if route.operation_id == "people_export":
        return replace(personal_data.export(user), read=list)
    (name,) = (name for name, row in ROUTES.items() if row.operation_id == route.operation_id)
    return make_request(name, list, user=user)


@pytest.mark.parametrize("way", ["direct", "defaults", "manual"])
@pytest.mark.parametrize("route", USER_ROUTES, ids=lambda route: route.operation_id)
def test_a_clients_request_reaches_its_route_and_user_or_fails(echoing, authority, route, way):
    with Memory(echoing[way], verify=authority.ca, patience=0) as memory:
        for user in [*KEPT_NAMES, *REWRITTEN_NAMES, LONGEST_NAME]:
            try:
                reached = memory.send(build_request(route, user))
            except MnemologError as error:
                reached = error
            if isinstance(reached, MnemologError):
                assert (way, user in KEPT_NAMES) == ("defaults", False), (user[:50], reached)
                assert not isinstance(reached, NotFound)  # `for_user` would report that as success.
            else:
                assert reached == [route.operation_id, user]


@pytest.mark.parametrize("way", ["direct", "manual"])
@pytest.mark.parametrize("route", USER_ROUTES, ids=lambda route: route.operation_id)
def test_a_request_that_repeats_the_name_in_the_query_reaches_its_user(echoing, authority, route, way):
    """Plain HTTP callers may send no `Mnemolog-Name`, and leave a slash unencoded."""
    with httpx.Client(verify=ssl.create_default_context(cafile=authority.ca), trust_env=False) as http:
        for user, encoded in [*((user, quote(user, safe="")) for user in [*KEPT_NAMES, "/lea"]), ("a/b", "a/b")]:
            response = http.request(route.method, echoing[way] + route.path.format(user=encoded), params={"user": user})
            assert response.json() == [route.operation_id, user]


def test_the_longest_names_fit_in_a_request_that_is_also_restricted_to_a_user(echoing, authority):
    request = make_request("events.delete_session", list, name=LONGEST_NAME)
    with Memory(echoing["direct"]) as memory:
        assert memory.for_user(LONGEST_NAME).send(request) == ["actions_delete_session", LONGEST_NAME]
    with Memory(echoing["manual"], verify=authority.ca) as memory:
        assert memory.for_user(LONGEST_NAME).send(request) == ["actions_delete_session", LONGEST_NAME]


def test_guarantee_7_an_erasure_behind_a_rewriting_proxy_hits_nobody_else(urls):
    users = ["lea", "/lea", "https://login.example/u/7"]
    with Memory(urls["direct"]) as direct, Memory(urls["defaults"]) as proxied:
        for user in users:
            proxied.add("Likes tea.", user=user)

        for user in users[1:]:
            for call in (proxied.for_user(user).forget, proxied.for_user(user).export):
                with pytest.raises(Invalid, match="proxy"):
                    call()
        assert [direct.count(user=user) for user in users] == [1, 1, 1]


def test_commands_fail_behind_a_rewriting_proxy_instead_of_reaching_another_user(urls, tmp_path, capsys):
    with Memory(urls["direct"]) as direct:
        direct.add("Likes tea.", user="ann")
        (tmp_path / "ann.json").write_text(json.dumps(direct.export(user="ann")))

        assert main(["import", str(tmp_path / "ann.json"), "--user", "/lea", "--to", urls["defaults"]]) != 0
        assert "proxy" in "".join(capsys.readouterr())
        assert [person.user for person in direct.people()] == ["ann"]

        assert main(["export", "/ann", "--to", urls["defaults"]]) != 0
        assert "Likes tea" not in capsys.readouterr().out


@pytest.mark.parametrize("way", ["direct", "defaults"])
def test_erasing_a_user_whose_name_ends_like_a_route_keeps_another_users_hold(urls, way):
    with Memory(urls[way]) as memory:
        for user in ("ops", "ops/hold"):
            memory.add("Likes tea.", user=user)
        httpx.put(f"{urls[way]}/people/ops/hold?user=ops", json={}, trust_env=False).raise_for_status()

        assert memory.forget(user="ops/hold").done
        assert memory.count(user="ops/hold") == 0
        assert memory.export(user="ops")["hold"]


def test_a_rewriting_proxy_cannot_turn_the_name_of_a_session_or_conversation_into_another_deletion(urls):
    with Memory(urls["defaults"]) as memory:
        kept = memory.add("Likes tea.", user="lea")
        memory.session("run", user="lea").add("step")
        with pytest.raises(Invalid, match="proxy"):
            memory.session("/run", user="lea").delete()
        for name in ("../sessions/run", f"a/../../memories/{kept.id}"):
            with suppress(Invalid):
                memory.conversation(name, user="lea").delete()
        assert (memory.count(user="lea"), len(memory.sessions(user="lea"))) == (1, 1)

        # A conversation is always addressed by its path, so a rewritten name is at least consistent.
        chat = memory.conversation("https://chat.example/1", user="lea")
        chat.add("user", "Hello.")
        assert len(chat.messages()) == 1
