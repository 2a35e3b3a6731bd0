"""System shows the server's verdict during real outages."""

import contextlib

import httpx
import pytest

from mnemolog import Memory
from mnemolog.cluster.extraction import ExtractionRole
from mnemolog.domain.values.rules import Rules
from mnemolog.extraction.status import ModelStatus
from mnemolog.process.threads import HostedThread
from mnemolog.settings.settings import Settings
from tests.support import brokers
from tests.support.browser.house import House
from tests.support.browser.tabs import visit
from tests.support.chat_model import serve_chat_model
from tests.support.redis_servers import RedisServer
from tests.support.system.gateways import Workers, create_token, gateway
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.fixture
def model():
    """Return a language model that refuses every request, until its script is cleared."""
    with serve_chat_model() as scripted:
        scripted.script = [401] * 1_000
        yield scripted


@pytest.fixture
def broker(tmp_path):
    yield from brokers.mortal(tmp_path / "kafka")


def list_broken(tab):
    return tab.read(".checks li:has(.bad) b")


def test_a_failing_learning_model_and_an_unwritable_folder(browser, tmp_path, model):
    with (
        House(tmp_path, extract_url=model.url, extract_model="small", learn_after="1") as house,
        Memory(house.server.url, token=(token := house.token())) as memory,
    ):
        tab = browser.tab(house.link())
        tab.click("System", "nav a")
        tab.see("All is well")
        talk = memory.conversation("chat", user="ann")
        talk.add("user", "I live in Berlin.")
        tab.see("Learning is failing", 30)
        tab.see("status 401")
        assert list_broken(tab) == ["Learning model"]
        model.script.clear()
        talk.learn()
        tab.see("All is well")

        with house.full():
            headers = {"authorization": f"Bearer {token}"}
            refused = httpx.post(f"{house.server.url}/memories", json={"user": "ann", "text": "Tea"}, headers=headers)
            assert refused.is_server_error
            tab.see("Agents cannot write")
            tab.see("Reads still work")
            assert list_broken(tab) == ["Data folder"]
            assert len(talk.messages()) == 1
        tab.see("All is well", 30)
        assert tab.troubles() == []
        tab.ask("Page.close")


@pytest.mark.timeout(600)
def test_outages_of_the_workers_redis_the_model_and_kafka(browser, broker, tenant, tmp_path, model):
    with contextlib.ExitStack() as stack:
        redis, cluster = RedisServer(), brokers.Kafka(broker.servers).topics(2)
        stack.callback(redis.remove)
        workers = stack.enter_context(Workers(cluster, redis.url, Rules(learning=True)))
        learning = {"extract_url": model.url, "extract_model": "small", "learn_after": "1"}
        server = stack.enter_context(gateway(tmp_path / "gateway", cluster, redis.url, write_wait="3", **learning))
        token = create_token(cluster, redis, tenant)
        url = server.wait_ready(120).url
        api = stack.enter_context(httpx.Client(base_url=url, headers={"authorization": f"Bearer {token}"}, timeout=60))

        tab = browser.tab(f"{url}/console")
        stack.callback(tab.ask, "Page.close")
        tab.see("Sign in to mnemolog")
        tab.write(token)
        tab.key("Enter")
        tab.see("Sign out")
        visit(tab, "system")
        tab.see("All is well")
        assert tab.read(".checks b")[:5] == ["Kafka", "Redis", "Workers", "Searches", "Learning model"]

        workers.pause()
        message = {"user": "ann", "messages": [{"role": "user", "text": "I live in Berlin."}]}

        def is_overdue():
            assert api.post("/conversations/chat/messages", json=message).status_code == 504
            return "reasons" in api.get("/health/ready").json()

        until(is_overdue)  # On a busy machine, the first write may time out before it reaches Kafka.
        tab.see("Agents cannot write")
        assert list_broken(tab) == ["Workers"]
        workers.resume()
        tab.see("All is well", 60)

        redis.kill()
        tab.see("Agents get no answers", 60)
        assert list_broken(tab) == ["Redis"]
        redis.start()
        tab.see("All is well", 120)

        # Only the extraction worker calls the model, so the gateway has to hear of the failure.
        places = {"kafka": cluster.servers, "partitions": 2, "topic_prefix": cluster.prefix, "redis": redis.url}
        settings = Settings(runtime="kafka", data=tmp_path / "worker", **places, **{**learning, "learn_after": 1})
        extraction = HostedThread("extraction", ExtractionRole(settings, ModelStatus()))
        extraction.start()
        try:
            tab.see("Learning is failing", 120)
            assert (list_broken(tab), api.get("/health/ready").status_code) == (["Learning model"], 200)
        finally:
            extraction.stop()
        tab.see("All is well", 60)

        broker.kill()
        tab.see("Agents cannot write", 120)
        assert list_broken(tab) == ["Kafka"]
        broker.start()
        tab.see("All is well", 180)
        assert tab.troubles() == []
