"""Rules that hold for every response and every kind of input, and the API's documentation pages."""

from __future__ import annotations

import asyncio
import json
import logging
import re
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from mnemolog.gateway.app import operations
from mnemolog.gateway.model_schemas import describe_result
from mnemolog.gateway.openapi_examples import EXAMPLES
from tests.support.effort import scale_examples
from tests.support.gateway_fakes import Server, World, id_in

pytestmark = pytest.mark.unit

MEMORY = {"agentID": "planner", "invokerID": "ada", "content": "c"}
SPACE = f"/api/v2/memory/{id_in(1)}/"
SESSION = f"{SPACE}sessions/{id_in(1, 1)}/"
BODIES = [
    ("POST", "/v1/memories"),
    ("POST", "/v1/memories/search"),
    ("PATCH", f"/v1/memories({id_in(1)})"),
    ("POST", "/v1/messages"),
    ("PATCH", "/v1/admin/retentionConfig"),
    ("POST", "/api/v2/memory/new/"),
    ("PATCH", SPACE),
    ("POST", SPACE + "sessions/"),
    ("PATCH", SESSION),
    ("POST", SESSION + "events/"),
    ("PATCH", SESSION + "events/0/"),
    ("POST", SESSION + "events/batch/"),
    ("PATCH", SESSION + "events/batch/"),
]
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=6,
)
FIELDS = ["agentID", "invokerID", "content", "metadata", "role", "messageGroup", "query", "threshold", "top"]
FIELDS += ["messageDays", "description", "llmBaseUrl", "participants", "lifecycleStrategies", "body", "emitter"]
FIELDS += ["type", "events", "sequenceId", "createdAt", "deduplicationKey"]


def checked(response: Any) -> Any:
    """Check the properties common to all error responses, and return the body."""
    assert response.headers["content-type"] == "application/json"
    body = response.json()
    assert isinstance(body, dict)
    if response.url.path.lstrip("/").startswith("api/v2"):
        assert response.status_code not in {413, 429, 502, 503, 504}
        assert body["detail"]
    else:
        assert body["error"]["code"] == str(response.status_code)
        assert body["error"]["message"]
    return body


# ---- what the framework answers --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "path",
    [
        "/nothing",
        "/v1",
        "/v1/memories/",
        "/v1/nothing",
        "/v1/memories(a/b?x",
        "/v1/memories()",
        "/oauth/token/",
        "/api/v2",
        "/api/v2/",
        "/api/v2/memory",
        "/api/v2/version",
        f"{SPACE}sessions",
        "/api/v2/memory/%2F/",
        "/%FF%FE",
        "/api/v2/%FF/",
        "/" + "x" * 5_000,
    ],
)
def test_an_unknown_path_returns_404_without_a_redirect(path: str) -> None:
    response = Server().send("GET", path)
    assert response.status_code == 404
    checked(response)


@pytest.mark.parametrize(
    ("path", "advice"),
    [
        ("/remember", "nothing at this path. See"),
        ("/health", "/health/ready"),
        ("/v1/memories/", "without the trailing slash"),
        (SPACE.rstrip("/"), "end with a slash"),
        ("/openai/v1/responses", "Chat Completions"),
    ],
)
def test_an_unknown_route_points_to_the_docs(path: str, advice: str) -> None:
    text = Server().send("GET", path).text
    assert advice in text
    assert "/docs" in text


def test_using_native_fields_on_the_sap_route_suggests_the_native_route() -> None:
    server = Server()
    assert "use /memories" in server.sap("POST", "/v1/memories", json={"text": "Likes tea.", "user": "ada"}).text
    assert "use /memories" in server.sap("POST", "/v1/memories/search", json={"query": "drinks", "user": "ada"}).text
    assert "use /memories" in server.sap("GET", "/v1/memories?user=ada").text

    misspelt = server.sap("POST", "/v1/memories", json={"agentID": "planner", "invokerId": "ada", "content": "c"})
    assert "did you mean `invokerID`" in misspelt.text
    assert "use /memories" not in misspelt.text


@pytest.mark.parametrize("method", ["PUT", "OPTIONS", "TRACE", "FOO"])
def test_an_unsupported_method_returns_405(method: str) -> None:
    for path, allowed in (("/v1/memories", {"GET", "HEAD", "POST"}), (SPACE, {"GET", "HEAD", "PATCH", "DELETE"})):
        response = Server().send(method, path)
        assert response.status_code == 405
        assert set(response.headers["allow"].split(", ")) == allowed
        checked(response)


def test_double_slashes_and_absolute_targets_are_normalized() -> None:
    """The older SDK sends `//v1/…`, and proxies send absolute targets."""
    server = Server()
    assert server.sap("GET", "http://server//v1/memories").status_code == 200
    assert raw(server, path="http://server/health/live")[0] == 200
    assert raw(server, path="http://server")[0] == 200  # the start page


@pytest.mark.parametrize("host", [b"", b"a b", b"[", b"[::1", b"\xff\xfe", b"evil.example", b"x:y:z"])
def test_any_host_header_is_accepted(host: bytes) -> None:
    """There is no list of allowed hosts, and a malformed host does no harm."""
    assert raw(Server(), headers=[(b"host", host)])[0] == 200
    status, body = raw(Server(), path="/v1/memories", headers=[(b"host", host)])
    assert (status, json.loads(body)["error"]["code"]) == (401, "401")


def test_a_get_or_delete_may_carry_a_content_type_without_a_body() -> None:
    """The SAP SDK sends `Content-Type: application/json` on every call."""
    server = Server()
    headers = {"content-type": "application/json"}
    assert server.sap("GET", "/v1/memories", headers=headers).status_code == 200
    identifier = server.sap("POST", "/v1/memories", json=MEMORY).json()["id"]
    assert server.sap("DELETE", f"/v1/memories({identifier})", headers=headers).status_code == 204


def test_an_unexpected_exception_returns_500_without_its_message(caplog: pytest.LogCaptureFixture) -> None:
    """The message may contain a caller's text, so it is left out of both the response and the log."""
    server = Server(World(broken=True), no_auth=True)
    for path in (f"/v1/memories({id_in(1)})", SPACE):
        with caplog.at_level(logging.ERROR):
            response = server.send("GET", path)
        assert response.status_code == 500
        assert "must not be shown" not in json.dumps(checked(response))
    assert "RuntimeError" in caplog.text
    assert "a text that must not be shown" not in re.sub(r'message = ".*"', "", caplog.text)


def test_an_exception_in_other_middleware_returns_500_without_its_message(caplog: pytest.LogCaptureFixture) -> None:

    class Failing:
        def __init__(self, app: Any) -> None:
            del app

        async def __call__(self, *_: Any) -> None:
            message = "a text that must not be shown"
            raise RuntimeError(message)

    server = Server()
    server.app.add_middleware(Failing)
    response = server.send("GET", "/v1/memories")
    assert response.status_code == 500
    assert "must not be shown" not in json.dumps(checked(response))
    assert "RuntimeError" in caplog.text
    assert "a text that must not be shown" not in re.sub(r'message = ".*"', "", caplog.text)


def test_head_is_served() -> None:
    assert Server().send("HEAD", "/health/live").status_code == 200


# ---- input of every kind ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "content",
    [
        b"{",
        b"nonsense",
        b"\xff\xfe{}",
        b'{"content": "\xff"}',
        b"[]",
        b"null",
        b"7",
        b'"x"',
        b'{"content": NaN}',
        b'{"content": 1e999}',
        b'{"content": ' + b"9" * 5_000 + b"}",
        rb'{"content": "\ud800"}',
        rb'{"\ud800": 1}',
        b'{"content": ' + b"[" * 100_000,
        b'{"metadata": ' + b'{"a":' * 5_000 + b"1" + b"}" * 5_001,
        b'{"metadata": ' + b"[" * 120 + b"]" * 120 + b"}",
        b"{}{}",
    ],
)
def test_a_body_that_is_not_a_json_object_is_a_client_error(content: bytes) -> None:
    server = Server(no_auth=True)
    for method, path in BODIES:
        response = server.send(method, path, content=content)
        assert response.status_code == (422 if path.startswith("/api") else 400), (method, path)
        assert len(response.content) < 1_000
        checked(response)
    assert server.world.envelopes == []


def test_json_nesting_is_limited_to_100_levels() -> None:
    server = Server(no_auth=True)
    metadata: dict[str, Any] = {}
    for _ in range(98):
        metadata = {"a": metadata}
    assert server.send("POST", "/v1/memories", json={**MEMORY, "metadata": metadata}).json()["metadata"] == metadata
    assert server.send("POST", "/v1/memories", json={**MEMORY, "metadata": {"a": metadata}}).status_code == 400


@pytest.mark.parametrize(("method", "path"), BODIES)
def test_a_body_that_is_too_large_is_refused(method: str, path: str) -> None:
    """The status is 400 on `/v1` and 422 on `/api/v2`, where the SDK would retry a 413 ten times."""
    server = Server(no_auth=True, max_body=1_000)
    response = server.send(method, path, content=b'{"content": "' + b"x" * 2_000 + b'"}')
    assert response.status_code == (422 if path.startswith("/api") else 400)
    assert "1000 bytes" in json.dumps(checked(response))
    assert server.world.envelopes == []


@pytest.mark.parametrize("declared", [b"99999999999", b"9" * 30, b"nonsense", b"-1"])
def test_the_content_length_header_is_used_only_to_reject_oversized_bodies(declared: bytes) -> None:
    """An oversized body is refused without being read, and an invalid length does no harm."""
    status, _ = raw(Server(no_auth=True), "POST", "/v1/memories", [(b"content-length", declared)], [b"{}"])
    assert status == 400


def test_an_endless_body_is_cut_off() -> None:
    server = Server(no_auth=True, max_body=1_000)
    status, body = raw(server, "POST", "/v1/memories", [], [b"x" * (1 << 20)] * 1_000)
    assert (status, json.loads(body)["error"]["code"]) == (400, "400")


def test_a_truncated_body_returns_400_and_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    """A client that disconnects is not a server error."""
    assert raw(Server(no_auth=True), "POST", "/v1/memories", [], None)[0] == 400
    assert caplog.text == ""


@settings(max_examples=scale_examples(60), deadline=None, suppress_health_check=list(HealthCheck))
@given(st.sampled_from(BODIES), st.dictionaries(st.sampled_from(FIELDS), JSON, max_size=5))
def test_no_json_object_causes_a_500(route: tuple[str, str], body: dict[str, Any]) -> None:
    method, path = route
    response = Server(no_auth=True).send(method, path, json=body)
    assert response.status_code < 500
    if response.status_code >= 400:
        checked(response)


@settings(max_examples=scale_examples(60), deadline=None)
@given(
    st.sampled_from(["/v1/memories", "/v1/messages", "/api/v2/memory/", SPACE + "sessions/", SESSION + "events/"]),
    st.binary(max_size=40)
    | st.sampled_from([b"%24filter=%ff", b"limit=%ff", b"\xff=\xff", b"%", b"&&==;", b"a" * 9_000]),
    st.lists(st.tuples(st.sampled_from([b"authorization", b"mnemolog-position", b"host"]), st.binary(max_size=20))),
)
def test_no_query_and_no_header_causes_a_500(path: str, query: bytes, headers: list[tuple[bytes, bytes]]) -> None:
    status, body = raw(Server(no_auth=True), path=path, headers=headers, query=query)
    assert status < 500
    assert isinstance(json.loads(body), dict)


# ---- health and pages ------------------------------------------------------------------------------------------------


def test_the_readiness_check_lists_what_is_missing() -> None:
    server = Server()
    assert server.send("GET", "/health/live").json() == {"status": "live"}
    assert server.send("GET", "/health/ready").json() == {
        "status": "ready",
        "checks": [{"name": "search", "label": "Searches", "status": "well", "text": "working"}],
    }
    server.world.lagging = "12 changes"
    lagging = server.send("GET", "/health/ready").json()
    assert (lagging["status"], lagging["behind"]) == ("ready", {"search": "12 changes"})
    assert lagging["verdict"]["headline"] == "Searches may miss results"
    server.reasons = {"vectors": "the model is being loaded"}
    response = server.send("GET", "/health/ready")
    assert (response.status_code, response.json()["reasons"]) == (503, server.reasons)
    assert server.send("GET", "/health/live").status_code == 200


def test_the_openapi_document_lists_exactly_the_served_routes() -> None:
    """The document and the routes are built from the same table, so this test checks them independently."""
    server = Server()
    document = server.send("GET", "/openapi.json").json()
    described = {(path, method.upper()) for path, methods in document["paths"].items() for method in methods}
    served = {
        (route.path.replace(":name}", "}"), method)
        for route in server.app.routes
        for method in route.methods or ()
        if method != "HEAD"
    }
    assert described == served


def test_the_asyncapi_document_refers_to_schemas_that_the_server_offers() -> None:
    server = Server()
    messages = server.send("GET", "/asyncapi.json").json()["components"]["messages"]
    for kind, field in (("events.add.v1", "data"), ("memory.memory-added.v1", "body")):
        response = server.send("GET", "/" + messages[kind]["payload"]["schema"]["$ref"])
        assert response.headers["content-type"] == "application/json"
        assert (response.json()["title"], field in response.json()["properties"]) == (kind, True)


@pytest.mark.parametrize("path", ["events/unknown.json", "%2e%2e/asyncapi.json", "events/%00"])
def test_an_unknown_schema_is_not_found(path: str) -> None:
    assert Server().send("GET", f"/schemas/{path}").status_code == 404


def test_the_openapi_document_has_valid_references_ids_and_parameters() -> None:
    document = Server().send("GET", "/openapi.json").json()
    text = json.dumps(document)
    for name in re.findall(r'"\$ref": "([^"]*)"', text):
        assert name.removeprefix("#/components/schemas/") in document["components"]["schemas"]
    assert "$defs" not in text
    assert '"discriminator"' not in text, "its mapping has references, too"
    entries = [(path, one) for path, methods in document["paths"].items() for one in methods.values()]
    assert len({one["operationId"] for _, one in entries}) == len(entries)
    for path, one in entries:
        names = {p["name"] for p in one["parameters"] if p["in"] == "path"}
        assert names == set(re.findall(r"{(\w+)}", path))
        required_headers = {p["name"] for p in one["parameters"] if p["in"] == "header" and p.get("required")}
        assert ("Mnemolog-Name" in required_headers) == ("{user}" in path), path


def test_each_response_schema_has_a_unique_name_and_valid_examples() -> None:
    """Two schemas with the same name would describe each other's responses."""
    document = Server().send("GET", "/openapi.json").json()
    assert EXAMPLES.keys() <= document["components"]["schemas"].keys()
    for name, schema in document["components"]["schemas"].items():
        form = jsonschema.Draft202012Validator({**schema, "components": document["components"]})
        for example in schema.get("examples", ()):
            assert [str(error) for error in form.iter_errors(example)] == [], name


def test_every_example_in_the_openapi_document_is_accepted() -> None:
    for operation in operations():
        if operation.body is None or operation.path.startswith("/people"):  # the test server has no people
            continue
        path = re.sub(r"{sequence}", "0", re.sub(r"{(id|space|session)}", id_in(1), operation.path))
        response = Server(no_auth=True).send(operation.method, path, json=operation.example)
        assert response.status_code in {operation.status, 404} or "needs a language" in response.text, operation.path


def test_the_docs_page_lists_every_path_and_loads_nothing_external() -> None:
    response = Server().send("GET", "/docs")
    assert response.headers["content-type"].startswith("text/html")
    assert all(operation.path in response.text for operation in operations())
    assert "<script" not in response.text
    assert not re.search(r'(src|href)="(http|//)', response.text)


def test_the_docs_page_has_an_index_and_lists_all_request_and_response_fields() -> None:
    server = Server()
    page, document = server.send("GET", "/docs").text, server.send("GET", "/openapi.json").json()
    sections = dict(re.findall(r'<section id="([^"]+)">(.*?)</section>', page, re.DOTALL))
    for operation in operations():
        answer = describe_result(operation.answer) if operation.answer else ("", {"": {}})
        names = [
            *(parameter.name for parameter in operation.parameters),
            *(operation.body or {}).get("properties", ()),
            *answer[1][answer[0]].get("properties", ()),
        ]
        assert [name for name in names if f"<td><code>{name}</code>" not in sections[operation.operation_id]] == []
        assert f'href="#{operation.operation_id}"' in page
    assert "<code>messages[].given[].version</code>" in sections["conversations_add"]
    assert set(re.findall(r'href="#([^"]+)"', page)) <= set(re.findall(r' id="([^"]+)"', page))
    assert "<code>/for-user</code>" in page
    assert "<code>Mnemolog-User</code>" in page
    assert '"given": []' not in json.dumps(document), "that would record that an answer was given nothing"


# ---- a request without a client's help -------------------------------------------------------------------------------


def raw(
    server: Server,
    method: str = "GET",
    path: str = "/health/live",
    headers: list[tuple[bytes, bytes]] | None = None,
    chunks: list[bytes] | None = None,
    query: bytes = b"",
) -> tuple[int, bytes]:
    """Send a raw ASGI request that a normal client cannot produce. If there are no chunks, simulate a disconnect."""
    scope = {
        "type": "http",
        "asgi": {"version": "3.0"},
        "http_version": "1.1",
        "scheme": "http",
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": query,
        "root_path": "",
        "headers": headers or [],
        "server": ("server", 80),
        "client": ("client", 1),
    }
    left = list(chunks or [])
    sent: list[Any] = []

    async def receive() -> dict[str, Any]:
        if not left:
            return {"type": "http.disconnect"}
        return {"type": "http.request", "body": left.pop(0), "more_body": bool(left)}

    async def send(message: Any) -> None:
        sent.append(message)

    asyncio.run(server.app(scope, receive, send))
    return sent[0]["status"], b"".join(message.get("body", b"") for message in sent[1:])


def test_published_operation_ids_stay_the_same() -> None:
    """Generated clients name their functions after operation ids."""
    ids = {f"{operation.method} {operation.path}": operation.operation_id for operation in operations()}
    published = json.loads((Path(__file__).parents[2] / "golden" / "operation-ids.json").read_bytes())
    assert {path: ids.get(path) for path in published} == published
    assert len(set(ids.values())) == len(ids)


def test_the_start_page_shows_whether_the_server_is_ready() -> None:
    server = Server()
    page = server.send("GET", "/")
    assert (page.status_code, page.headers["content-type"]) == (200, "text/html; charset=utf-8")
    assert "running and ready" in page.text
    assert 'href="docs"' in page.text
    server.reasons = {"search": "<script>alert(1)</script>"}
    page = server.send("GET", "/")
    assert "not ready yet" in page.text
    assert "&lt;script&gt;" in page.text
    assert "<script" not in page.text


def test_route_descriptions_appear_in_the_openapi_document_and_the_docs_page() -> None:
    server = Server()
    route = server.send("GET", "/openapi.json").json()["paths"]["/openai/v1/chat/completions"]["post"]
    assert "\n- Images are forwarded, and stored as `[image]`." in route["description"]
    assert "<li>Images are forwarded, and stored as <code>[image]</code>." in server.send("GET", "/docs").text
