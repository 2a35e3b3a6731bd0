"""An interrupted withdrawal, reversal or erasure of events is completed by applying it again."""

import uuid

import pytest

from mnemolog.domain.aggregates.access import RIGHTS
from mnemolog.domain.values.errors import Unavailable
from mnemolog.service.bus import CommandBus
from mnemolog.service.context import Context, Principal
from mnemolog.service.corrections import undo_events
from tests.support.crashes.calls import each_crash
from tests.support.over_http import open_app

pytestmark = pytest.mark.unit
SENDING = (CommandBus, "send_envelopes")


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("events")) as opened:
        yield opened


def plant(app):
    """Store a memory and three sessions in a new tenant, and return a function that calls its use cases."""
    principal = Principal(uuid.uuid4().hex, "judge", rights=RIGHTS)

    def call(operation, **arguments):
        return app.run(app.services.call(Context(principal), operation, arguments))

    call("memories.add", user="ann", text="It is hunter2.")
    for session in "abc":
        call("events.add_many", user="ann", session=session, events=[{"type": "tried", "body": {"it": "hunter2"}}] * 2)
    return call


def test_an_undo_and_its_reversal_are_completed_under_one_id(app, monkeypatch):
    monkeypatch.setattr(undo_events, "_STEPS_AT_ONCE", 1)
    states = set()
    for crash in each_crash(SENDING, error=Unavailable):
        call = plant(app)
        before = call("events.page").items
        plan = call("undo.preview", writer="judge")
        steps = [({"writer": "judge", "until": plan.until}, []), ({"of": plan.id}, before)]
        with crash:
            while steps:
                call("undo.apply", **steps[0][0])
                assert call("events.page").items == steps.pop(0)[1]

        states.add((len(steps), len(call("events.page").items)))
        for request, events in steps:
            call("undo.apply", **request)
            assert call("events.page").items == events, crash.place
        assert len(call("memories.page", user="ann").items) == 1
    assert {(2, 4), (2, 2), (1, 2), (1, 4)} < states


def test_guarantee_7_an_erasure_plan_is_completed(app):
    for crash in each_crash(SENDING, error=Unavailable):
        call = plant(app)
        ids = [item.id for item in call("erasure_plans.preview", user="ann", containing="hunter2").items]
        with crash:
            call("erasure_plans.apply", user="ann", ids=ids)

        # Events that are hidden but not erased are still found by a new plan.
        remaining = [item.id for item in call("erasure_plans.preview", user="ann", containing="hunter2").items]
        assert call("erasure_plans.apply", user="ann", ids=ids).events == sum("/" in key for key in remaining)
        assert not call("erasure_plans.preview", user="ann", containing="hunter2").items, crash.place
