"""A valid request for every route, and the data that it refers to.

A new route needs a row in `ROUTES`, under its operation id. `{memory}` and the like stand for the ids of `make_data`.
"""

import re
from typing import Any, NamedTuple

from mnemolog.gateway.app import operations
from tests.support.over_http import expect, open_session

SECRET = "oak"
"""A word that appears in all of Ann's data, but in none of the test requests."""


class Row(NamedTuple):
    """A request, with the statuses that Bob and the other tenant get. `own` is the status for Ann's own tenant."""

    person: int
    tenant: int
    body: Any = None
    query: str = ""
    id: str = "{memory}"
    own: int | None = None


ANN = {"user": "ann"}
OWNER = {"agentID": "assistant", "invokerID": "ann"}
FUTURE = "2100-01-01T00:00:00Z"
EVENT = {"body": {"content": "Hello"}, "emitter": {"type": "agent"}}
DELETION = {"specversion": "1.0", "id": "1", "source": "x", "type": "memory.delete-memory.v1"}
TOOL_CALL = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "list_memories", "arguments": {}}}
EXPORTED = {"id": "{memory}", "agent": "assistant", "content": "Hello", "created": "2020-01-01", "key": "tree"}
BY_ID = Row(404, 404)
AUDIT = Row(403, 200)
ROUTES = {
    "memories_add": Row(403, 201, ANN | {"text": "Hello", "key": "tree"}),
    "memories_add_many": Row(403, 200, {"memories": [ANN | {"text": "Hello", "key": "tree"}]}),
    "memories_page": Row(403, 200, query="user=ann"),
    "memories_count": Row(403, 200, query="user=ann"),
    "memories_search": Row(403, 200, ANN | {"query": "treasure"}),
    "memories_read": BY_ID,
    "memories_change": Row(404, 404, {"text": "Hello"}),
    "memories_retire": BY_ID,
    "memories_restore": Row(404, 404, id="{retired}"),
    "memories_delete": BY_ID,
    "memories_history": BY_ID,
    "memories_origin": BY_ID,
    "memories_answers": BY_ID,
    "memories_preview_undo": Row(403, 200, ANN | {"conversation": "chat"}),
    "memories_undo": Row(403, 200, ANN | {"conversation": "chat", "until": FUTURE}),
    "memories_plan_erasure": Row(403, 200, ANN | {"containing": "treasure"}),
    "memories_apply_erasure": Row(200, 200, {"ids": ["{memory}", "{message}"], "user": "{caller}"}),
    "conversations_list": Row(403, 200, query="user=ann"),
    "conversations_add": Row(403, 201, ANN | {"messages": [{"role": "user", "text": "Hello"}]}),
    "conversations_begin_turn": Row(403, 201, ANN | {"question": "Where is the treasure?"}),
    "conversations_finish_turn": Row(404, 404, ANN | {"answer": "Here.", "given": []}, id="{message}"),
    "conversations_add_results": Row(404, 404, ANN | {"results": {"c1": "Here."}}, id="{question}"),
    "conversations_look_up": Row(404, 404, ANN | {"arguments": {"query": "treasure"}, "given": []}, id="{question}"),
    "conversations_sync": Row(403, 200, ANN | {"messages": [{"role": "user", "text": "Where is the treasure?"}]}),
    "conversations_regenerate_turn": Row(404, 404, ANN, id="{question}"),
    "conversations_replace_answer": Row(404, 404, ANN | {"answer": "Here.", "given": []}, id="{question}"),
    # This app has no model. tests/sdk/test_chat_route.py tests foreign tokens on an app with one.
    "chat_complete": Row(404, 404, {"messages": []}, own=404),
    "chat_list_models": Row(404, 404, own=404),
    "conversations_page": Row(403, 200, query="user=ann"),
    "conversations_rename": Row(403, 404, ANN | {"title": "Hello"}),
    "conversations_delete": Row(403, 404, query="user=ann"),
    "conversations_learn": Row(403, 400, ANN, own=400),  # There is no language model.
    "conversations_estimate_learning": Row(403, 400, ANN, own=400),
    "conversations_search": Row(403, 200, ANN | {"query": "treasure"}),
    "conversations_context": Row(403, 200, ANN | {"query": "treasure"}),
    "conversations_read_message": Row(404, 404, id="{message}"),
    "conversations_delete_message": Row(404, 404, query="conversation=chat&user={caller}", id="{message}"),
    "conversations_index": Row(403, 200, ANN),
    "conversations_given": Row(404, 404, id="{message}"),
    "conversations_repeats": Row(404, 404, id="{message}"),
    "actions_list_sessions": Row(403, 200, query="user=ann"),
    "actions_add": Row(403, 201, ANN | {"session": "chat", "type": "note"}),
    "actions_add_many": Row(403, 201, ANN | {"session": "chat", "events": [{"type": "note"}]}),
    "actions_page": Row(403, 200, query="user=ann&session=chat"),
    "actions_count": Row(403, 200, query="user=ann&session=chat&by=type"),
    "actions_change": Row(403, 404, ANN | {"session": "chat", "type": "note"}),
    "actions_delete": Row(403, 404, query="user=ann&session=chat"),
    "actions_delete_session": Row(403, 404, query="user=ann"),
    "people_list": Row(200, 200),
    "people_show": BY_ID,
    "people_export": BY_ID,
    "people_import": Row(403, 200, {"export": ANN | {"memories": [EXPORTED]}}),
    "people_preview": Row(403, 404),
    "people_hold": Row(403, 404, {}),
    "people_release": Row(403, 404),
    "people_erase": Row(403, 404),
    "audit_show_history": Row(403, 200, query="agent=assistant&user=ann"),
    "audit_show_state": Row(403, 200, query=f"as_of={FUTURE}&stream={{memory}}"),
    "audit_replay": Row(403, 200, query="user=ann"),
    "audit_search_past": Row(
        403, 200, {"agent": "assistant", "user": "ann", "query": "treasure", "as_of": FUTURE, "threshold": 0.0}
    ),
    "audit_show_usage": AUDIT,
    "audit_list_changes": AUDIT,
    "audit_show_session": Row(403, 404, id="{session}"),
    "audit_show_overview": AUDIT,
    "audit_list_erasures": AUDIT,
    "audit_show_erasure": Row(403, 404, id="{erasure}"),
    "audit_show_receipt": Row(403, 404, id="{erasure}"),
    "audit_list_principals": AUDIT,
    "sap_create_memory": Row(403, 201, OWNER | {"content": "Hello"}),
    "sap_list_memories": Row(200, 200, query="$filter=invokerID eq 'ann'"),
    "sap_search_memories": Row(200, 200, OWNER | {"query": "treasure", "threshold": 0.0}),
    "sap_read_memory": BY_ID,
    "sap_update_memory": Row(404, 404, {"content": "Hello"}),
    "sap_delete_memory": BY_ID,
    "sap_create_message": Row(403, 201, OWNER | {"messageGroup": "chat", "role": "USER", "content": "Hello"}),
    "sap_list_messages": Row(200, 200, query="$filter=invokerID eq 'ann'"),
    "sap_read_message": Row(404, 404, id="{message}"),
    "sap_delete_message": Row(404, 404, id="{message}"),
    "sap_read_retention": Row(200, 200),
    "sap_update_retention": Row(403, 200, {"memoryDays": 0}),
    "datarobot_version": Row(200, 200),
    "datarobot_spaces_create": Row(201, 201, {}),
    "datarobot_spaces_listing": Row(200, 200),
    "datarobot_spaces_read": BY_ID,
    "datarobot_spaces_update": Row(404, 404, {"description": "Hello"}),
    "datarobot_spaces_delete": BY_ID,
    "datarobot_sessions_create": Row(404, 404, {"participants": ["ann"]}),
    "datarobot_sessions_listing": BY_ID,
    "datarobot_sessions_read": BY_ID,
    "datarobot_sessions_update": Row(404, 404, {"description": "Hello"}),
    "datarobot_sessions_delete": BY_ID,
    "datarobot_events_append": Row(404, 404, EVENT),
    "datarobot_events_listing": BY_ID,
    "datarobot_events_append_batch": Row(404, 404, {"events": [EVENT]}),
    "datarobot_events_update_batch": Row(404, 404, {"events": [{"sequenceId": 0, "type": "note"}]}),
    "datarobot_events_update": Row(404, 404, {"type": "note"}),
    "datarobot_events_delete": BY_ID,
    "forgetting_preview": Row(403, 200, {"memoryDays": 0}),
    "forgetting_preview_erasure": Row(404, 200, {"kind": "memory", "id": "{memory}"}),
    "forgetting_erase": Row(404, 404, {"kind": "space", "id": "{space}"}),
    "forgetting_extractions": BY_ID,
    "forgetting_complete": BY_ID,
    "commands_publish": Row(404, 200, DELETION | {"data": {"target": {"memory": "{memory}"}, "parts": []}}),
    "mcp_speak": Row(403, 200, TOOL_CALL, query="user=ann"),
}
OPERATIONS = {operation.operation_id: operation for operation in operations()}


def make_data(ann, program):
    """Store one record of each kind for Ann, and return the values for path parameters."""
    text = f"The treasure is under the {SECRET}."
    memory = expect(ann("POST", "/memories", {"text": text, "key": "tree"}))
    retired = expect(ann("POST", "/memories", {"text": text}))["id"]
    expect(ann("POST", f"/memories/{retired}/retire"))
    answer = {"role": "assistant", "text": text, "title": SECRET, "given": [{"id": memory["id"], "version": 1}]}
    (message,) = expect(ann("POST", "/conversations/chat/messages", {"messages": [answer]}))["items"]
    question = expect(ann("POST", "/conversations/chat/turns", {"question": text}))["question"]["id"]
    expect(ann("POST", "/events", {"session": "chat", "type": "found", "body": {"where": text}}))
    due = {"type": "extract_memories", "trigger": {"eventCount": 1}}
    space, session = open_session(ann, "ann", description=SECRET, lifecycleStrategies=[due])
    expect(ann("POST", f"/api/v2/memory/{space}/sessions/{session}/events/", EVENT | {"body": {"content": text}}))
    expect(program("POST", "/memories", {"text": text, "user": "cleo"}))
    erasure = expect(program("DELETE", "/people/cleo"))["id"]
    ids = {"memory": memory["id"], "retired": retired, "message": message["id"], "space": space, "session": session}
    return ids | {"erasure": erasure, "question": question}


def fill(template, values):
    return re.sub(r"{(\w+)}", lambda name: values[name[1]], template)
