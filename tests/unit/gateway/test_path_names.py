"""A name in a path reaches its own route unchanged, however the client encodes it."""

import re
from urllib.parse import quote

import pytest

from mnemolog.api import NAME_HEADER, ROUTES
from mnemolog.service.services import Services
from tests.support.gateway_fakes import Server

pytestmark = pytest.mark.unit

NAME = re.compile(r"\{(user|name)\}")
NAMED_ROUTES = {operation: route for operation, route in ROUTES.items() if NAME.search(route.path)}
ENCODINGS = {
    "upper case": lambda name: quote(name, safe=""),
    "lower case": lambda name: re.sub(r"%..", lambda escape: escape[0].lower(), quote(name, safe="")),
    "every byte": lambda name: "".join(f"%{byte:02x}" for byte in name.encode()),
}


def list_confusing_names(prefix):
    """Return names that end like the path of a route below the same prefix, such as `ops/hold`."""
    paths = {route.path for route in NAMED_ROUTES.values() if route.path.startswith(prefix)}
    return sorted({"zoë" + NAME.split(path)[-1].replace("{id}", "1") for path in paths})


@pytest.fixture(scope="module")
def server():
    return Server(no_auth=True)


@pytest.mark.parametrize("operation", NAMED_ROUTES)
def test_guarantee_7_a_request_never_reaches_another_name_or_route(server, monkeypatch, operation):
    route, calls = NAMED_ROUTES[operation], []
    prefix, field, suffix = NAME.split(route.path.replace("{id}", "1"))

    async def start(_services, _context, called, arguments):
        calls.append((called, arguments[field]))

    monkeypatch.setattr(Services, "start", start)
    for name in list_confusing_names(prefix):
        for encoding, encode in ENCODINGS.items():
            for query, headers in ((f"?user={encode(name)}", {}), ("", {NAME_HEADER: encode(name)})):
                calls.clear()
                url = f"http://localhost{prefix}{encode(name)}{suffix}{query if field == 'user' else ''}"
                server.send(route.method, url, headers=headers, auth=None, json={} if route.has_body else None)
                assert calls == [(operation, name)], (encoding, headers)


@pytest.mark.parametrize("operation", [name for name, route in NAMED_ROUTES.items() if "{user}" in route.path])
@pytest.mark.parametrize(("query", "hints"), [("", ["Mnemolog-Name: NAME", "?user=NAME"]), ("?user=/lea", ["proxy"])])
def test_guarantee_7_a_users_name_must_be_repeated_unchanged(server, operation, query, hints):
    route = NAMED_ROUTES[operation]
    response = server.send(route.method, f"http://localhost{route.path.format(user='lea')}{query}", auth=None)
    assert response.status_code == 400
    assert all(hint in response.text for hint in hints)


def test_guarantee_7_a_name_that_a_proxy_has_decoded_does_not_reach_the_hold_of_another_user(server, monkeypatch):
    calls = []

    async def start(_services, _context, called, arguments):
        calls.append((called, arguments["user"]))

    monkeypatch.setattr(Services, "start", start)
    server.send("DELETE", "http://localhost/people/ops/hold?user=ops%2Fhold", auth=None)
    assert server.send("DELETE", "http://localhost/people/ops%2fhold?user=ops", auth=None).status_code == 400
    assert calls == [("people.erase", "ops/hold")]


@pytest.mark.parametrize("operation", NAMED_ROUTES)
def test_guarantee_7_a_header_that_differs_from_the_name_in_the_path_is_refused(server, operation):
    route = NAMED_ROUTES[operation]
    url = f"http://localhost{route.path.format(user='lea', name='lea', id='1')}"
    response = server.send(route.method, url, headers={NAME_HEADER: "/lea"}, auth=None)
    assert (response.status_code, "proxy" in response.text) == (400, True)
