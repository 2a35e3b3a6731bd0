"""An auditor can read the sources of any answer in the tenant, but not the answer itself."""

import pytest

from mnemolog import SHARED
from mnemolog.service.context import Context, Principal
from mnemolog.service.errors import ServiceError
from tests.support.over_http import expect, open_app

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("given"), shared=True) as opened:
        yield opened


@pytest.fixture(scope="module")
def answer(app):
    program = app.connect("acme")
    ids = [expect(program("POST", "/memories", {"text": "Up to 410.", "user": user}))["id"] for user in (SHARED, "ann")]
    expect(program("PATCH", f"/memories/{ids[0]}", {"text": "Up to 140."}))
    message = {"role": "assistant", "text": "410.", "given": [{"id": source, "version": 1} for source in ids]}
    added = expect(program("POST", "/conversations/shop/messages", {"user": "ann", "messages": [message]}))
    return {"id": added["items"][0]["id"]}


@pytest.mark.parametrize(("user", "rights"), [(None, {"auditor"}), ("ida", {"person", "auditor"})])
def test_an_auditor_can_read_an_answers_sources_and_the_read_is_logged(app, answer, user, rights):
    ctx = Context(Principal("acme", f"token/{user}", user, frozenset(rights)))
    recorder = app.services.answers.ports.recorder

    record = app.run(app.services.call(ctx, "answers.given", answer))
    assert [(item.text, item.status) for item in record.items] == [
        ("Up to 410.", "changed"),
        ("Up to 410.", "unchanged"),
    ]
    reads = [read for read in recorder.take() if read.actor == ctx.principal.actor]
    assert {(read.action, read.scope.invoker) for read in reads} == {("audit", "ann"), ("audit", SHARED)}

    with pytest.raises(ServiceError):
        app.run(app.services.call(ctx, "conversations.get_message", answer))


@pytest.mark.parametrize(("tenant", "rights"), [("bolt", {"auditor"}), ("acme", {"admin"})])
def test_an_admin_or_another_tenants_auditor_cannot_read_an_answers_sources(app, answer, tenant, rights):
    with pytest.raises(ServiceError):
        app.run(
            app.services.call(Context(Principal(tenant, "token/x", None, frozenset(rights))), "answers.given", answer)
        )
