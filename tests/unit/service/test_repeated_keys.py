"""A condition that repeats a key is refused, because a JSON parser would drop one half of it."""

import httpx
import pytest

from mnemolog.cli.main import parser

pytestmark = pytest.mark.unit
RANGE = '{"size": {"$gt": 3}, "size": {"$lt": 7}}'


@pytest.mark.parametrize(
    ("method", "url", "body"),
    [
        ("POST", "/forget/preview", f'{{"user": "ann", "where": {RANGE}}}'),
        ("POST", "/forget/preview", f'{{"user": "ann", "where": {{"$or": [{RANGE}]}}}}'),
        ("POST", "/forget/preview", '{"user": "ann", "where": {"size": 1}, "where": {"colour": "red"}}'),
        ("GET", f"/memories?user=ann&where={RANGE}", None),
    ],
)
def test_a_route_refuses_a_repeated_key_in_a_condition(parts, run, method, url, body):
    client = httpx.AsyncClient(transport=httpx.ASGITransport(parts.app), base_url="http://localhost")
    response = run(client.request(method, url, content=body, headers={"content-type": "application/json"}))
    assert (response.status_code, "repeats a key" in response.json().get("detail", "")) == (400, True)


def test_the_shell_refuses_a_repeated_key_in_a_condition(capsys):
    with pytest.raises(SystemExit):
        parser(["forget"]).parse_args(["forget", "--where", RANGE])
    assert "repeats a key" in capsys.readouterr().err
