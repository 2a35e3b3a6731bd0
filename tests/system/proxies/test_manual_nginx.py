"""The nginx configuration in `docs/operate/server.md`, with TLS and a path prefix."""

import re
import ssl
from urllib.parse import urljoin

import httpx
import pytest

from mnemolog import Memory
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.person_export import PersonExporter
from tests.support.certificates import Authority
from tests.support.nginx import proxy_as_in_manual
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def url(tmp_path_factory, authority):
    with (
        serve_folder(tmp_path_factory.mktemp("served") / "data", console="on") as server_url,
        proxy_as_in_manual(server_url, authority) as proxy,
    ):
        yield proxy.url


@pytest.fixture
def memory(url, authority):
    with Memory(url, verify=authority.ca) as memory:
        yield memory


@pytest.fixture
def http(url, authority):
    context = ssl.create_default_context(cafile=authority.ca)
    with httpx.Client(base_url=url, verify=context, trust_env=False, timeout=30) as http:
        yield http


def test_the_largest_batch_and_a_query_pass(memory):
    session = memory.session("a b&c?", user="kim")
    session.add_many([{"type": "page", "body": {"text": "x" * 1_000_000}}] * 4)
    assert len(session.events()) == 4


@pytest.mark.parametrize("page", ["/", "/docs", "/console"])
def test_the_links_of_a_page_stay_under_the_prefix(http, url, page):
    links = set(re.findall(r'(?:href|src)="([^"#]+)"', http.get(page).raise_for_status().text))
    assert links
    for link in links - {"health/ready"}:
        target = urljoin(url + page, link)
        assert target.startswith(f"{url}/")
        http.get(target).raise_for_status()


def test_the_live_feed_is_not_buffered(http, memory):
    """A buffered event would only arrive when the feed ends after a minute, which is after the client's timeout."""
    with http.stream("GET", "/audit/changes", headers={"accept": "text/event-stream"}) as feed:
        memory.add("Likes tea.", user="ann")
        assert any("Likes tea." in line for line in feed.iter_lines())


def test_a_download_that_is_cut_off_gives_the_client_an_error(http, memory, monkeypatch):
    memory.session("run", user="lea").add_many([{"type": "page", "body": {"text": "x" * 300_000}}] * 3)

    async def fail(*_):
        raise Unavailable

    monkeypatch.setattr(PersonExporter, "list_credentials", fail)
    with pytest.raises(httpx.RemoteProtocolError):
        http.get("/people/lea/export?user=lea", headers={"accept": "text/plain"})
