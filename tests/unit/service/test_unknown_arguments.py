"""Each of our own routes refuses an unknown argument, wherever it is sent, and then changes nothing."""

import json
import uuid

import pytest

from tests.support.over_http import expect, open_app
from tests.support.sample_requests import OPERATIONS, ROUTES, fill, make_data

pytestmark = pytest.mark.unit
STRICT = [name for name in ROUTES if OPERATIONS[name].is_strict]


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("routes")) as opened:
        yield opened


def test_only_the_sdks_routes_and_the_chat_proxy_are_lenient():
    lenient = [OPERATIONS[name] for name in ROUTES if name not in STRICT]
    assert {operation.handle.__module__.split(".")[2] for operation in lenient} == {"sap", "datarobot", "openai"}


@pytest.mark.parametrize("name", STRICT)
def test_an_unknown_argument_is_refused_and_changes_nothing(app, name):
    operation, row, tenant = OPERATIONS[name], ROUTES[name], uuid.uuid4().hex
    program = app.connect(tenant)
    ids = make_data(app.connect(tenant, "ann"), program)
    if name == "people_release":
        expect(program("PUT", "/people/ann/hold", {}))
    values = ids | {"id": fill(row.id, ids), "user": "ann", "name": "chat", "sequence": "0", "caller": "ann"}
    url, body = fill(f"{operation.path}?{row.query}", values), json.loads(fill(json.dumps(row.body), values))
    headers = {"content-type": next(iter(operation.media), "application/json"), "prefer": "wait=10"}

    def read_everything():
        return [
            expect(program("GET", path)) for path in ("/people/ann/export", "/people/ann", "/v1/admin/retentionConfig")
        ]

    before = read_everything()
    attempts = [(f"{url}&zebra=1", body), (f"{url}&zebra=", body)]
    has_envelope = name in {"mcp_speak", "commands_publish"}  # These protocols allow extensions.
    if not has_envelope:
        attempts += [(url, (body or {}) | {"zebra": value}) for value in (0, None)]
    for target, content in attempts:
        response = program(operation.method, target, content, **headers)
        assert response.status_code in {400, 422}, response.text
        assert "zebra" in response.text
    assert read_everything() == before

    # A refusal only proves something if the request is otherwise valid.
    response = program(operation.method, f"{url}&_=17", body if has_envelope else (body or {}) | {"_t": 1}, **headers)
    assert response.status_code == row.own if row.own else response.is_success, response.text
