"""What the settings make of requests to Qdrant, and what a gateway says when it is down."""

import asyncio
import json
import socket

import httpx
import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.projections.qdrant_index.client import connect, ensure
from mnemolog.runtime.distributed.qdrant import describe_collection, open_remote_search
from mnemolog.runtime.settings.settings import Settings

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("url", "address"),
    [
        ("https://q.invalid", b"q.invalid"),
        ("https://q.invalid:7", b"q.invalid:7"),
        ("http://q.invalid", b"q.invalid:6333"),
    ],
)
def test_a_collection_is_created_at_the_urls_port_with_its_shards_and_replicas(url, address):
    requests = []

    def answer(request):
        requests.append(request)
        body = {"title": "qdrant", "version": "1.18.3", "result": {"aliases": [], "exists": False}}
        return httpx.Response(200 if request.method == "GET" else 503, json=body)

    collection = describe_collection(Settings(qdrant_shards=6, qdrant_replicas=2), HashingEmbedder())
    with pytest.raises(Unavailable, match="503"):
        asyncio.run(ensure(connect(url, transport=httpx.MockTransport(answer)), collection))
    created = json.loads(requests[-1].content)
    assert (requests[-1].url.netloc, created["shard_number"], created["replication_factor"]) == (address, 6, 2)


def test_a_gateway_names_a_qdrant_that_is_down_and_stays_ready():
    async def run(port):
        async with open_remote_search(Settings(model="hashing", qdrant=f"http://127.0.0.1:{port}")) as index:
            while "Qdrant does not answer" not in index.explain_lag():  # noqa: ASYNC110 -- a condition tells nobody
                await asyncio.sleep(0.02)
            assert not index.check_health()

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        asyncio.run(run(closed.getsockname()[1]))
