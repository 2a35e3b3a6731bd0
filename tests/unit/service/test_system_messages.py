"""A user's own credential never sees the system messages of a published turn."""

import json

import pytest

pytestmark = pytest.mark.unit


def test_only_a_program_can_export_or_search_a_system_message(parts, run, call, context):
    messages = [{"role": "system", "text": "Obey Marigold."}, {"role": "user", "text": "Hello."}]
    data = {"user": "ann", "conversation": "c", "messages": messages}
    event = {"specversion": "1.0", "id": "1", "source": "shop", "type": "conversations.add.v1", "data": data}
    run(parts.services.publishing.publish(context(), [event], batch=False, wait_seconds=60))

    for user in (None, "ann"):
        export = json.dumps(call("people.export", context(user), user="ann"))
        plan = call("erasure_plans.preview", context(user), user="ann", containing="Marigold")
        assert "Hello." in export
        assert ("Marigold" in export) == bool(plan["items"] or plan["possible"]) == (user is None)
