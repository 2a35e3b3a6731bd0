"""A Redis URL is either refused with the cause, or shown without its password."""

import pytest
from redis.asyncio.connection import parse_url

pytestmark = pytest.mark.unit
FORMS = [
    "redis://:{}@cache.example:6379/0",
    "rediss://app:{}@cache.example",
    "redis://cache.example/0?db=1&password={}",
    "unix://:{}@/run/redis.sock",
]
PASSWORDS = [pattern.format(sign) for sign in "/?#&@:,[] %=\\'ü℀" for pattern in ("{}Qx7Zw9", "Qx7{}Zw9", "4711{}Zw9")]


@pytest.fixture
def show(run, monkeypatch):
    def show(url):
        monkeypatch.setenv("MNEMOLOG_REDIS", url)
        said = run("config", "show", "--json")
        return said.code, said.out + said.err

    return show


@pytest.mark.parametrize("form", FORMS)
def test_a_password_is_never_printed_and_is_refused_only_if_redis_would_not_get_it(show, run, form):
    for password in PASSWORDS:
        url = form.format(password)
        code, output = show(url)
        assert not [part for part in ("Qx7", "Zw9", "4711") if part in output], url

        try:
            is_understood = parse_url(url).get("password") == password
        except ValueError:
            is_understood = False
        if is_understood:
            assert code == 0, url
        elif "?" in form and code == 0:  # A shorter password and a comment would look the same.
            assert "ends at a # or &" in "".join(run("config", "check")[1:]), url
        else:
            assert (code, "MNEMOLOG_REDIS_PASSWORD" in output) == (2, True), url


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("redis://:a%2Fb@[::1]:6379/0", "redis://:***@[::1]:6379/0"),
        ("redis://secret@cache", "redis://***@cache"),
        ("redis://cache:6379/0?password=p@ss/word&client_name=a@b", "0?password=***&client_name=a@b"),
        ("redis://cache?pass%77ord=secret", "redis://cache?pass%77ord=***"),
        ("redis://cache/0?socket_keepalive=true&max_connections=4", "0?socket_keepalive=true&max_connections=4"),
        ("redis://cache:6379/0#ops@example.org", "redis://cache:6379/0#***"),
        ("redis://:6379", "redis://:6379"),
        ("redis://cache/0?password=secret&", "redis://cache/0?password=***"),
        ("redis://cache/0?password=secret&client_name=&ssl", "redis://cache/0?password=***"),
        ("redis://cache/0?password=secret&db=1#main", "redis://cache/0?password=***&db=1#***"),
        ("redis://cache:6379/", "redis://cache:6379/"),
        ("unix:///run/redis@main.sock?db=2", "unix:///run/redis@main.sock?db=2"),
        ("unix://:secret@/run/redis@main.sock", "unix://:***@/run/redis@main.sock"),
    ],
)
def test_an_unusual_url_that_works_is_accepted(show, url, shown):
    code, output = show(url)
    assert code == 0
    assert shown in output


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        ("redis://:/secret@cache:6379/0", "ends the host too early"),
        ("redis://cache:secret/0", "its port"),
        ("redis://cache/0?db=secret", "an option"),
        ("redis://cache/0?Password=secret", "an option"),
        ("unix://secret.sock", "third slash"),
        ("cache:6380,password=secret", "must be a Redis URL"),
    ],
)
def test_a_url_that_cannot_work_is_refused_with_the_cause(show, url, cause):
    code, output = show(url)
    assert (code, cause in output, "secret" in output) == (2, True, False)


@pytest.mark.parametrize("url", [f"redis://app:4711{sign}Zw9" for sign in "/?#"] + ["redis://app/Zw9"])
def test_text_that_redis_ignores_is_reported_and_hidden(show, run, url):
    """The URL works if `app` is a host, but it may also be a user and a password, with the host left out."""
    code, output = show(url)
    checked = run("config", "check")
    output += checked.out + checked.err
    assert (code, checked.code) == (0, 0)
    assert "MNEMOLOG_REDIS has text after the host that is ignored" in output
    assert not [part for part in ("4711", "Zw9") if part in output]


@pytest.mark.parametrize(
    "url",
    [
        "redis://cache/0?password=a#Zw9",
        "redis://cache/0?password=a&Zw9=",
        "redis://cache/0?password=a&&Zw9&db=1",
        "unix:///run/redis.sock?password=a#Zw9",
    ],
)
def test_a_password_that_may_be_cut_short_is_reported_and_hidden(show, run, url):
    code, output = show(url)
    output += "".join(run("config", "check")[1:])
    assert (code, "ends at a # or &" in output, "Zw9" in output) == (0, True, False)
