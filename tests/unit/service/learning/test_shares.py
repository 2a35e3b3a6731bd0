"""One user can neither use up other active users' learning tokens, nor make them wait for a backlog."""

import asyncio
import uuid
from contextlib import suppress

import pytest

from mnemolog.service.errors import ServiceError
from mnemolog.service.learning import round_robin
from mnemolog.service.learning.token_budget import TokenBudget
from tests.support import models
from tests.support.over_http import expect, open_app, open_session
from tests.support.waiting import until

pytestmark = pytest.mark.unit
DUE = {"type": "extract_memories", "trigger": {"eventCount": 1}}


@pytest.fixture(scope="module")
def model():
    def answer(handler):
        if handler.body["model"] == "small":
            models.take_notes(handler)
        else:
            models.written(handler, 404, b'{"error": {"message": "there is no such model"}}')

    with models.serving() as served:
        served.says = answer
        yield served


@pytest.fixture(scope="module")
def app(tmp_path_factory, model):
    settings = {"extract_url": model.url, "extract_model": "small", "learn_tokens": 4 * models.TOKENS}
    with open_app(tmp_path_factory.mktemp("data"), **settings) as opened:
        yield opened


def spend_all(app, tenant, *users):
    """Let each user in turn spend from a budget of 1,000 tokens until refused. Return the amounts spent."""
    ports = app.services.ports
    budget = TokenBudget(ports.provenance, ports.queries, ports.bus, ports.clock, 1_000)

    async def spend(user):
        spent = 0
        with suppress(ServiceError):
            while True:
                async with budget.open_meter(tenant, user) as meter:
                    await budget.require_tokens(tenant, meter)
                    meter.tokens = 50
                spent += 50
        return spent

    return [app.run(spend(user)) for user in users]


def say(send, text):
    expect(send("POST", "/conversations/chat/messages", {"messages": [{"role": "user", "text": text}]}))


def test_a_tenants_only_active_user_gets_all_its_tokens(app):
    tenant = uuid.uuid4().hex
    say(app.connect(tenant, "ann"), "Hello.")
    assert spend_all(app, tenant, "ann") == [1_000]


def test_a_user_is_limited_to_half_the_remaining_tokens_while_others_are_active(app):
    tenant = uuid.uuid4().hex
    say(app.connect(tenant, "bob"), "Hello.")
    assert spend_all(app, tenant, "ann", "bob", "ann", None) == [500, 250, 0, 250]


def test_a_user_who_exhausts_their_share_gets_429_while_others_can_still_learn(app):
    tenant = uuid.uuid4().hex
    ann, bob = app.connect(tenant, "ann"), app.connect(tenant, "bob")
    say(bob, "I like tea.")

    for number in range(4):
        say(ann, f"I own {number} goats.")
        response = ann("POST", "/conversations/chat/learn", {})
    assert response.status_code == 429
    assert "this user's share" in response.text
    assert expect(bob("POST", "/conversations/chat/learn", {}))["added"]


def test_an_unknown_model_in_a_space_blocks_only_its_owner(app, model):
    def have_extracted(send, user, **space):
        space = expect(send("POST", "/api/v2/memory/new/", space))["memorySpaceId"]
        session = open_session(send, user, space, lifecycleStrategies=[DUE])[1]
        event = {"body": {"content": "I like tea."}, "emitter": {"type": "user", "id": user}}
        expect(send("POST", f"/api/v2/memory/{space}/sessions/{session}/events/", event))

    tenant = uuid.uuid4().hex
    ann, bob = app.connect(tenant, "ann"), app.connect(tenant, "bob")
    for _ in range(20):
        have_extracted(ann, "ann", llmModelName="missing")
    have_extracted(bob, "bob")

    until(lambda: expect(bob("GET", "/memories"))["items"])
    assert sum(body["model"] == "missing" for _, body in model.asked) < 20


def list_turns(due, more):
    """Return the order in which jobs run. A job's first two letters identify its tenant and user."""

    def name_owners(jobs):
        return {job: (job[0], job[1]) for job in jobs.split()}

    async def run():
        jobs = round_robin.take_turns(name_owners(due), lambda: asyncio.sleep(0, name_owners(more)))
        return " ".join([job async for job in jobs])

    return asyncio.run(run())


def test_learning_jobs_are_scheduled_round_robin_by_tenant_and_user():
    assert list_turns("Aa1 Aa2 Aa3 Ab1 Bc1 Bc2", "") == "Aa1 Bc1 Ab1 Bc2 Aa2 Aa3"


def test_a_new_user_does_not_wait_for_another_users_backlog(monkeypatch):
    monkeypatch.setattr(round_robin, "_LOOK_AHEAD_SECONDS", 0)
    assert list_turns("Aa1 Aa2 Aa3", "Aa1 Aa2 Aa3 Aa4 Bb1") == "Aa1 Bb1 Aa2 Aa3"
