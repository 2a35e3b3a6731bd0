"""Every route, command and MCP tool, tried with every kind of credential, does what the table in SECURITY.md says."""

import json
import uuid
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.service.context import OPERATOR, Context, Principal
from tests.support.chat_model import serve_chat_model
from tests.support.issuers import AUDIENCE, issuing
from tests.support.over_http import expect, open_app
from tests.support.sample_requests import DELETION, OPERATIONS, ROUTES, TOOL_CALL, fill, make_data

pytestmark = pytest.mark.unit
ROOT = Path(__file__).parents[3]
AGENT = "assistant"
"""The agent of the sample data and requests."""

ROWS = {
    "Read, search and export data": """
        memories_page memories_count memories_search memories_read memories_history memories_origin memories_answers
        memories_preview_undo memories_plan_erasure conversations_list conversations_page conversations_search
        conversations_context conversations_read_message conversations_index conversations_repeats people_list
        people_show people_export sap_list_memories sap_search_memories sap_read_memory sap_list_messages
        sap_read_message datarobot_spaces_listing datarobot_spaces_read datarobot_sessions_listing
        datarobot_sessions_read datarobot_events_listing forgetting_preview_erasure forgetting_extractions
        chat_list_models mcp_speak conversations_estimate_learning
        tool:context tool:search_memories tool:search_messages tool:list_memories tool:memory_history""",
    "Query events, sessions and an answer's sources": """
        actions_page actions_count actions_list_sessions conversations_given""",
    "Add memories, messages and events": """
        memories_add memories_add_many conversations_add conversations_begin_turn conversations_finish_turn
        conversations_add_results conversations_look_up conversations_sync actions_add actions_add_many
        sap_create_memory sap_create_message datarobot_events_append datarobot_events_append_batch chat_complete
        tool:add_memory session.append-events.v1""",
    "Publish them to `/commands`": """
        memory.add-memory.v1 memory.put-memory.v1 message.add-message.v1 message.add-messages.v1
        session.add-event.v1""",
    "Create memory spaces and their sessions": """
        datarobot_spaces_create datarobot_sessions_create space.create-space.v1 session.create-session.v1""",
    "Change, undo or erase memories and messages": """
        memories_change memories_retire memories_restore memories_delete memories_undo memories_apply_erasure
        conversations_regenerate_turn conversations_replace_answer conversations_rename conversations_delete
        conversations_delete_message conversations_learn sap_update_memory
        sap_delete_memory sap_delete_message tool:update_memory tool:delete_memory
        memory.update-memory.v1 memory.delete-memory.v1 memory.retire-memory.v1 memory.restore-memory.v1
        message.delete-conversation.v1 message.delete-message.v1 owner.erase-owner.v1 commands_publish""",
    "Change or erase events, sessions and spaces": """
        actions_change actions_delete actions_delete_session datarobot_spaces_update datarobot_spaces_delete
        datarobot_sessions_update datarobot_sessions_delete datarobot_events_update datarobot_events_update_batch
        datarobot_events_delete forgetting_erase forgetting_complete space.update-space.v1 space.delete-space.v1
        session.update-session.v1 session.delete-session.v1 session.update-events.v1 session.delete-event.v1
        session.complete-extraction.v1""",
    "Import a user's export": "people_import",
    "Preview the erasure of a user": "people_preview",
    "Erase a user": "people_erase",
    "Read the history, receipts and the usage log": """
        audit_show_history audit_show_state audit_replay audit_search_past audit_show_usage audit_list_changes
        audit_show_session audit_show_overview
        audit_list_erasures audit_show_erasure audit_show_receipt audit_list_principals""",
    "Read the retention policy": "sap_read_retention datarobot_version",
    "Preview a new retention policy": "forgetting_preview",
    "Set the retention policy and legal holds": """
        sap_update_retention people_hold people_release policy.set-retention.v1""",
    "Erase the whole tenant": "erase_tenant",
    "Manage credentials, or send workers' commands": " ".join(
        kind for kind, command in COMMANDS.items() if command.SENDER == "server"
    ),
}
"""The operations that each row of the table stands for."""
ROW_OF = {name: row for row, names in ROWS.items() for name in names.split()}

TOOLS = {
    "add_memory": {"text": "Hello"},
    "context": {"query": "treasure"},
    "search_memories": {"query": "treasure"},
    "search_messages": {"query": "treasure"},
    "list_memories": {},
    "update_memory": {"id": "{memory}", "text": "Hello"},
    "delete_memory": {"id": "{memory}"},
    "memory_history": {"id": "{memory}"},
}
AGENTS_EVENT = {"body": {"content": "Hello"}, "emitter": {"type": "agent", "id": AGENT}}
REQUESTS = ROUTES | {
    # Unlike the shared samples, these replace nothing, and name their agent.
    "memories_add": ROUTES["memories_add"]._replace(body={"user": "ann", "text": "Hello", "key": "new"}),
    "memories_add_many": ROUTES["memories_add_many"]._replace(body={"memories": [{"user": "ann", "text": "Hello"}]}),
    "datarobot_events_append": ROUTES["datarobot_events_append"]._replace(body=AGENTS_EVENT),
    "datarobot_events_append_batch": ROUTES["datarobot_events_append_batch"]._replace(body={"events": [AGENTS_EVENT]}),
    "chat_complete": ROUTES["chat_complete"]._replace(
        body={"model": "small", "messages": [{"role": "user", "content": "Hello"}]}, own=None
    ),
    "chat_list_models": ROUTES["chat_list_models"]._replace(own=None),
    "erase_tenant": ROUTES["forgetting_erase"]._replace(body={"kind": "tenant"}),
}
PARTS = {
    "session.add-event.v1": [{"session": "other", "agent": AGENT, "type": "note", "body": {}}],
    "session.append-events.v1": [AGENTS_EVENT],
    "session.create-session.v1": [{"participants": ["ann"]}],
    "session.update-events.v1": [{"sequence_id": 0, "type": "note"}],
}


class Kind(NamedTuple):
    """A kind of credential: how it is created, and which columns of the table apply to it."""

    created_as: str
    roles: str
    rights: str
    user: str | None = None
    agent: str | None = None


KINDS = [
    Kind("token", "", "program"),
    Kind("token", "", "person", user="ann"),
    *(Kind("token", right, right) for right in ("auditor", "admin", "eraser")),
    *(Kind("token", limit, "program") for limit in ("reader", "appender")),
    *(Kind("token", limit, "person", user="ann") for limit in ("reader", "appender")),
    Kind("token", "reader auditor", "auditor"),
    Kind("token", "reader program auditor", "program auditor"),
    Kind("token", "", "program", agent=AGENT),
    Kind("token", "", "program", agent="judge"),
    Kind("token", "", "person", user="ann", agent="judge"),
    Kind("token", "appender", "program", agent=AGENT),
    Kind("token", "appender", "program", agent="judge"),
    Kind("token", "publisher", "program"),
    Kind("token", "publisher appender", "person", user="ann", agent=AGENT),
    Kind("client", "publisher", "program"),
    Kind("oidc", "program auditor publisher", "program auditor"),
    Kind("client", "", "program"),
    Kind("client", "admin", "program admin"),
    *(Kind("client", limit, "program") for limit in ("reader", "appender")),
    Kind("oidc", "", "person"),
    Kind("oidc", "reader", "person"),
    Kind("oidc", "program appender", "program"),
    Kind("oidc", "program admin eraser reader", "program admin eraser"),
]


def read_table():
    """Return the cells of the table of rights, by row and by the name of the right or limit."""
    lines = (ROOT / "SECURITY.md").read_text("utf-8").partition("| Operation |")[2].partition("\n\n")[0].splitlines()
    columns = lines[0].split("`")[1::2]
    rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines[2:])
    return {name: dict(zip(columns, cells, strict=True)) for name, *cells in rows}


def is_allowed(kind, cells):
    limits = [cells[role] for role in kind.roles.split() if role in {"reader", "appender", "publisher"}]
    if kind.agent:
        limits.append("yes" if (cells["--agent"], kind.agent) == ("own agent", AGENT) else cells["--agent"])
    return "yes" in map(cells.get, kind.rights.split()) and {*limits} <= {"yes"}


@pytest.fixture(scope="module")
def issuer():
    with issuing() as running:
        yield running


@pytest.fixture(scope="module")
def app(tmp_path_factory, issuer):
    settings = {"oidc_issuer": issuer.url, "oidc_audience": AUDIENCE}
    with serve_chat_model() as model, open_app(tmp_path_factory.mktemp("t"), chat_url=model.url, **settings) as opened:
        yield opened


class Tenant:
    """A new tenant with one record of each kind for Ann."""

    def __init__(self, app, issuer):
        self.app, self.issuer, self.name = app, issuer, uuid.uuid4().hex
        self.program = app.connect(self.name)
        self.ids = make_data(app.connect(self.name, "ann"), self.program)
        self.connect = cache(self._connect)

    def _connect(self, kind):
        roles = kind.roles.split()
        if kind.created_as == "token":
            return self.app.connect(self.name, kind.user, *(roles or ["program"] * (not kind.user)), agent=kind.agent)
        if kind.created_as == "oidc":
            roles = [f"mnemolog.{role}" for role in roles]
            return self.app.connect_with(self.issuer.token(sub="ann", tenant=self.name, roles=roles))

        operator = Context(Principal(self.name, OPERATOR, rights=frozenset({"admin"})))
        client = self.app.run(self.app.services.call(operator, "credentials.create_client", {"roles": roles}))
        form = {"grant_type": "client_credentials", "client_id": client.id, "client_secret": client.secret}
        return self.app.connect_with(
            expect(self.app.run(self.app.client.post("/oauth/token", data=form)))["access_token"]
        )

    def read_everything(self):
        export = expect(self.program("GET", "/people/ann/export"))
        policy = expect(self.program("GET", "/v1/admin/retentionConfig"))
        return policy, [export.get(part) for part in ("memories", "messages", "spaces", "sessions", "hold")]

    def try_operation(self, name, kind):
        """Return True if the operation succeeds, False if it is forbidden, and otherwise the response's text."""
        send = self.connect(kind)
        if name in COMMANDS:
            return self._try_command(name, send)
        return self._try_tool(name.removeprefix("tool:"), send) if ":" in name else self._try_route(name, send)

    def _try_route(self, name, send):
        operation, row = OPERATIONS["forgetting_erase" if name == "erase_tenant" else name], REQUESTS[name]
        values = self.ids | {"id": fill(row.id, self.ids), "user": "ann", "name": "chat", "sequence": "0"}
        values["caller"] = "ann"
        headers = {"content-type": next(iter(operation.media), "application/json"), "prefer": "wait=10"}
        if name == "chat_complete":
            headers |= {"mnemolog-user": "ann", "mnemolog-conversation": "new", "mnemolog-agent": AGENT}

        body = json.loads(fill(json.dumps(row.body), values))
        response = send(operation.method, fill(f"{operation.path}?{row.query}", values), body, **headers)
        if response.status_code == 403:
            return False
        return response.is_success or response.status_code == row.own or response.text

    def _try_command(self, kind, send):
        golden = json.loads(json.loads((ROOT / "tests/golden/commands" / f"{kind}.json").read_bytes())["value"])
        aims = self.ids | {"agent": AGENT, "invoker": "ann", "user": "ann", "group": "chat"}
        if kind == "memory.restore-memory.v1":
            aims["memory"] = aims["retired"]
        target = {name: aims.get(name, value) for name, value in golden["target"].items()}
        if COMMANDS[kind].SENDER != "server":
            target = {name: value for name, value in target.items() if name not in {"expected", "version"}}

        event = DELETION | {
            "id": kind,
            "type": kind,
            "data": {"target": target, "parts": PARTS.get(kind, golden["parts"])},
        }
        response = send(
            "POST", "/commands", event, **{"content-type": "application/cloudevents+json"}, prefer="wait=10"
        )
        return response.status_code != 403 and ('"accepted"' in response.text or response.text)

    def _try_tool(self, tool, send):
        arguments = json.loads(fill(json.dumps(TOOLS[tool]), self.ids))
        call = TOOL_CALL | {"params": {"name": tool, "arguments": arguments}}
        response = send("POST", f"/mcp?user=ann&agent={AGENT}", call)
        if response.status_code == 403 or "has the role" in response.text or "only writes as" in response.text:
            return False
        return not expect(response)["result"].get("isError") or response.text


@pytest.fixture(scope="module")
def unchanging(app, issuer):
    """Provide a tenant for all reads and refused writes."""
    return Tenant(app, issuer)


def test_every_operation_belongs_to_a_row_of_the_table(app):
    routes = {name for name, operation in OPERATIONS.items() if operation.entrance != "open"}
    listing = TOOL_CALL | {"method": "tools/list", "params": {}}
    tools = expect(app.connect("acme", "ann")("POST", "/mcp", listing))["result"]["tools"]

    assert ROW_OF.keys() == {*routes, *COMMANDS, *(f"tool:{tool['name']}" for tool in tools), "erase_tenant"}
    assert [*read_table()] == [*ROWS]


@pytest.mark.parametrize("name", ROW_OF)
def test_guarantee_8_each_credential_can_do_exactly_what_the_table_says(app, issuer, unchanging, name):
    cells = read_table()[ROW_OF[name]]
    allowed = [kind for kind in KINDS if is_allowed(kind, cells)]

    before = unchanging.read_everything()
    results = {kind: unchanging.try_operation(name, kind) for kind in KINDS if kind not in allowed}
    assert results == dict.fromkeys(results, False)
    assert unchanging.read_everything() == before

    tenant = unchanging if cells["reader"] == "yes" else None
    for kind in allowed:
        # Start with a new tenant if the previous write changed this one.
        if tenant is None or tenant.try_operation(name, kind) is not True:
            tenant = Tenant(app, issuer)
            if name == "people_release":
                expect(tenant.program("PUT", "/people/ann/hold", {}))
            assert tenant.try_operation(name, kind) is True, kind
