"""`timezone=` applies on every route that accepts a time, and a filter on content is never silently ignored."""

import json
import re

import pytest

from mnemolog.api import ROUTES
from mnemolog.domain.values.condition_parser import OPERATORS
from mnemolog.gateway.model_schemas import describe_request
from mnemolog.service.services import Services, find_signature
from tests.support.gateway_fakes import Server

pytestmark = pytest.mark.unit

TOKYO = {"timezone": "Asia/Tokyo"}
TIME_NAMES = re.compile(r"(answers_)?(since|until)|as_of|created|expires|expected|before")
CURSORS = {("audit.changes", "before"), ("audit.erasures", "before")}
DIGESTS = {("undo.preview", "expected"), ("undo.apply", "expected")}


def list_times(schema, path=()):
    """Yield the path to each string whose name suggests a time. 0 stands for an item of a list."""
    if schema.get("type") == "string" and path and TIME_NAMES.fullmatch(str(path[-1])):
        yield path
    for name, inner in schema.get("properties", {}).items():
        yield from list_times(inner, (*path, name))
    for inner in (*schema.get("anyOf", ()), *schema.get("oneOf", ())):
        yield from list_times(inner, path)
    if isinstance(schema.get("items"), dict):
        yield from list_times(schema["items"], (*path, 0))


TIMES = sorted(
    {
        (name, path)
        for name in ROUTES
        if "timezone" not in find_signature(name).request.model_fields  # These use cases apply it themselves.
        for path in list_times(describe_request(find_signature(name).request))
        if (name, path[0]) not in CURSORS | DIGESTS
    },
    key=str,
)


@pytest.fixture(scope="module")
def server():
    return Server(no_auth=True)


@pytest.fixture
def forward(server, monkeypatch):
    """Return a function that sends a request, and returns the arguments that reach its use case."""
    calls = []

    async def start(_services, _context, _operation, arguments):
        calls.append(arguments)

    def send(name, arguments, query=None):
        route = ROUTES[name]
        url = "http://localhost" + re.sub(r"\{\w+\}", "1", route.path)
        sent = {"json": arguments, "params": query} if route.has_body else {"params": arguments | (query or {})}
        response = server.send(route.method, url, **sent)
        assert response.is_success, response.text
        return {field: value for field, value in calls.pop().items() if f"{{{field}}}" not in route.path}

    monkeypatch.setattr(Services, "start", start)
    return send


def nest(path, value):
    for step in reversed(path):
        value = [value] if step == 0 else {step: value}
    return value


def test_the_route_table_has_the_expected_times():
    assert {("events.page", ("since",)), ("audit.replay", ("as_of",)), ("audit.usage", ("before",))} <= set(TIMES)
    assert ("events.add_many", ("events", 0, "created")) in TIMES


@pytest.mark.parametrize(("name", "path"), TIMES, ids=str)
def test_timezone_applies_to_every_time_without_an_offset(forward, name, path):
    local, with_offset = nest(path, "2026-03-01T09:00:00"), nest(path, "2026-03-01T09:00:00+01:00")
    converted = nest(path, "2026-03-01T00:00:00+00:00")

    assert forward(name, local, TOKYO) == forward(name, local | TOKYO) == converted
    assert forward(name, with_offset, TOKYO) == with_offset
    assert forward(name, local) == local


def test_a_date_covers_its_whole_day_in_the_zone(forward):
    start, end = "2026-02-28T15:00:00+00:00", "2026-03-01T14:59:59.999999+00:00"
    period = forward("events.page", {"since": "2026-03-01", "until": "2026-03-01"}, TOKYO)
    assert period == {"since": start, "until": end}
    where = forward("events.page", {"where": '{"created": "2026-03-01"}'}, TOKYO)["where"]
    assert where == {"created": f"{start}/{end}"}
    assert forward("audit.state", {"as_of": "2026-03-01"}, TOKYO) == {"as_of": end}


def test_positions_and_the_callers_own_data_are_not_converted(forward):
    event = {"type": "2026-03-01", "body": {"created": "2026-03-01"}}
    assert forward("events.add", event, TOKYO) == event
    assert forward("audit.replay", {"as_of": "0:17"}, TOKYO) == {"as_of": "0:17"}


@pytest.mark.parametrize("name", ["events.page", "events.list_sessions"])
def test_timezone_applies_to_conditions_on_times(forward, name):
    def make_where(time):
        return {"$or": [{"created": {"$lt": time}}, {"created": {"$contains": "2026-03-01"}}], "user": "2026-03-01"}

    sent = json.dumps(make_where("2026-03-01T09:00"))
    assert forward(name, {"where": sent}, TOKYO) == {"where": make_where("2026-03-01T00:00:00+00:00")}


def list_conditions(field, operator, time):
    """Return a comparison with a time, in each place where a condition allows it."""
    comparison = {operator: [time, time] if operator in {"$in", "$nin"} else time}
    conditions = [{field: comparison}, {field: {"$or": [comparison]}}, {field: {"$and": [{"$or": [comparison]}]}}]
    return conditions + [{"$and": [{"$or": [condition]}]} for condition in conditions]


@pytest.mark.parametrize("operator", [operator for operator in OPERATORS if "contains" not in operator])
@pytest.mark.parametrize(("name", "field"), [("events.page", "updated"), ("events.list_sessions", "last_event")])
def test_guarantee_5_timezone_applies_to_every_operator_at_every_depth(forward, name, field, operator):
    local = list_conditions(field, operator, "2026-03-01T09:00")
    converted = list_conditions(field, operator, "2026-03-01T00:00:00+00:00")
    assert [forward(name, {"where": json.dumps(where)}, TOKYO)["where"] for where in local] == converted


@pytest.mark.parametrize(
    ("request_line", "advice"),
    [
        ("GET /events?timezone=Tokyo&since=2027-01-04", "use an IANA name"),
        ("POST /commands?timezone=Asia/Tokyo", "give each time its offset"),
        ("GET /events?contains=Error", "$icontains"),
        ("GET /events?user=ann&session=run&contains=Error", "$icontains"),
        ("GET /events?body.tool=refund", "use `where`"),
        ("GET /sessions?metadata.status=failed", "use `where`"),
        ("GET /memories?contains=tea", "use `where`"),
    ],
)
def test_a_parameter_that_cannot_be_applied_is_refused_with_advice(server, request_line, advice):
    method, path = request_line.split()
    response = server.send(method, f"http://localhost{path}")
    assert response.is_client_error
    assert advice in response.text
