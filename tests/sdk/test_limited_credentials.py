"""Both SDKs and the Python client work within a credential's limits, on a folder and on Kafka."""

import pytest
from datarobot.errors import ClientError
from datarobot.models.memory import MemorySpace, Session
from sap_cloud_sdk.agent_memory.exceptions import AgentMemoryHttpError

from mnemolog import Memory
from mnemolog.client import NotAllowed

pytestmark = pytest.mark.sdk


def create_token(server, tenant, *options):
    return server.operate("tokens", "create", "--tenant", tenant, *options)["token"]


def test_saps_sdk_adds_as_an_appender_and_reads_as_a_reader(server, tenant, sap_clients):
    appender, reader = (sap_clients(server.client(tenant, "--role", role)) for role in ("appender", "reader"))
    memory = appender.add_memory("planner", "ann", "Ann prefers dark mode.")
    for refused in (lambda: appender.delete_memory(memory.id), lambda: reader.add_memory("planner", "ann", "x")):
        with pytest.raises(AgentMemoryHttpError) as error:
            refused()
        assert error.value.status_code == 403
    assert reader.list_memories("planner", "ann") == [memory]


def test_datarobots_sdk_adds_but_does_not_delete_as_an_appender(server, tenant, connect):
    connect(tenant, token=create_token(server, tenant, "--role", "appender", "--agent", "judge"))
    session = Session.create(MemorySpace.create(description="a test").id, ["ann"])
    session.post_event({"content": "Approved."}, {"type": "agent", "id": "judge"})
    for refused in (lambda: session.post_event({"content": "x"}, {"type": "agent", "id": "clerk"}), session.delete):
        with pytest.raises(ClientError) as error:
            refused()
        assert error.value.status_code == 403
    assert [event.body for event in session.events()] == [{"content": "Approved."}]


def test_an_agents_token_runs_and_erases_only_its_own_conversations(server, tenant):
    with Memory(server.url, token=create_token(server, tenant, "--agent", "judge")) as memory:
        chat = memory.conversation("case", user="ann", agent="judge")
        answer = chat.begin_turn("Is it approved?").finish("Yes.")
        chat.regenerate(answer.id).finish("No.")
        assert [message.text for message in chat.messages()] == ["Is it approved?", "No."]

        chat.delete()
        assert list(chat.messages()) == []
        with pytest.raises(NotAllowed, match="judge"):
            memory.conversation("case", user="ann", agent="clerk").add("user", "Hello")
