"""A failing language model or identity provider appears in the health checks, but leaves the server ready."""

import asyncio

import httpx
import pytest

from mnemolog.extraction.model import Meter, ModelUnavailable, Prompt
from mnemolog.extraction.status import ModelStatus
from mnemolog.providers.chat_endpoint import open_reader
from mnemolog.settings.settings import Settings
from tests.support.chat_model import serve_chat_model
from tests.support.issuers import AUDIENCE, issuing
from tests.support.served_folder import serve_folder
from tests.support.waiting import until

pytestmark = pytest.mark.unit
PROMPT = Prompt("Answer.", [("Example", "{}")], "Question", {})


def read_statuses(report):
    return {check["name"]: check["status"] for check in report["checks"]}


@pytest.fixture
def model():
    with serve_chat_model() as scripted:
        yield scripted


def test_a_learning_model_that_fails_in_the_background_is_reported_until_any_call_succeeds(tmp_path, model):
    model.script = [401] * 100
    settings = {"extract_url": model.url, "extract_model": "small", "extract_key": "sk-quince", "learn_after": 0.1}
    with serve_folder(tmp_path, **settings) as url, httpx.Client(base_url=url, trust_env=False) as api:

        def read_state():
            health = api.get("/health/ready")
            is_failing = "mnemolog_learning_failing 1.0" in api.get("/metrics").text
            return health.status_code, read_statuses(health.json())["learning"], is_failing

        until(lambda: read_state() == (200, "well", False))
        messages = [{"role": "user", "text": "I live in Quince Street."}]
        api.post("/conversations/chat/messages", json={"user": "ann", "messages": messages}).raise_for_status()
        until(lambda: read_state() == (200, "broken", True))

        health, overview = api.get("/health/ready"), api.get("/audit/overview").json()
        assert "status 401" in health.json()["reasons"]["learning"]
        assert "quince" not in health.text.lower()
        assert (overview["status"], read_statuses(overview)) == ("broken", read_statuses(health.json()))

        model.script.clear()
        api.post("/conversations/chat/learn", json={"user": "ann"}).raise_for_status()
        assert read_state() == (200, "well", False)


@pytest.mark.parametrize(("name", "is_reported"), [("small", True), ("named-by-a-space", False)])
def test_only_the_configured_model_counts(model, name, is_reported):
    model.script = [404] * 100
    status = ModelStatus()
    reader = open_reader(Settings(extract_url=model.url, extract_model="small"), status)
    with pytest.raises(ModelUnavailable):
        asyncio.run(reader.endpoint.complete(name, PROMPT, Meter(), vary=False))
    assert bool(status.fault) == is_reported


def test_the_chat_model_fails_its_check_unless_the_caller_is_at_fault(tmp_path, model):
    question = {"model": "small", "messages": [{"role": "user", "content": "Hello"}]}
    with serve_folder(tmp_path, chat_url=model.url) as url, httpx.Client(base_url=url, trust_env=False) as api:
        until(lambda: api.get("/health/ready").is_success)
        for reply, expected in ((401, "broken"), ("Hello", "well"), (502, "broken"), (400, "well")):
            model.script = [reply]
            api.post(
                "/openai/v1/chat/completions",
                json=question,
                headers={"Mnemolog-User": "ann", "Mnemolog-Conversation": "chat"},
            )
            health = api.get("/health/ready")
            assert (health.status_code, read_statuses(health.json())["chat"]) == (200, expected)


def test_the_identity_provider_fails_its_check_until_its_keys_are_fetched(tmp_path):
    with issuing() as oidc:
        settings = {"no_auth": False, "oidc_issuer": oidc.url, "oidc_audience": AUDIENCE, "oidc_pause": 0.0}
        with serve_folder(tmp_path, **settings) as url, httpx.Client(base_url=url, trust_env=False) as api:
            until(lambda: api.get("/health/ready").is_success)
            for is_missing, expected in ((True, "broken"), (False, "well")):
                oidc.missing = is_missing
                api.get("/memories", headers={"Authorization": f"Bearer {oidc.token()}"})
                health = api.get("/health/ready")
                assert (health.status_code, read_statuses(health.json())["issuer"]) == (200, expected)
