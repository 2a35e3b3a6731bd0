"""Every error has a status on each API, and a body that the API's SDK can read."""

from __future__ import annotations

import json
from typing import Any

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.session_commands import NewSession
from mnemolog.domain.values.outcomes import Reason
from mnemolog.gateway.responses import STATUS, Problem, render_error, speaks_datarobot
from mnemolog.service.errors import Failure, ServiceError, field_errors, invalid

pytestmark = pytest.mark.unit


def test_every_rejection_reason_maps_to_a_status_on_each_api() -> None:
    assert set(STATUS) == set(Reason) | set(Failure)


def test_the_datarobot_api_never_returns_a_status_that_its_sdk_retries() -> None:
    """The SDK would retry 413, 429, 502, 503 and 504 ten times, even for writes."""
    answered = {
        render_error(Problem(kind, "why"), "/api/v2/", {}).status_code
        for kind in STATUS
        if kind is not Failure.TOO_MANY
    }
    assert answered.isdisjoint({413, 429, 502, 503, 504})


@pytest.mark.parametrize("path", ["/v1/memories", "/api/v2/memory/", "/oauth/token", "/", "/api/v22"])
@pytest.mark.parametrize("kind", [*Reason, *Failure])
def test_every_error_body_is_a_json_object_with_a_plain_json_content_type(kind: Reason | Failure, path: str) -> None:
    """Both SDKs fail on an empty error, another content type or a bare list."""
    response = render_error(Problem(kind, "why"), path, {"mnemolog-command": "c"})
    assert response.headers["content-type"] == "application/json"
    assert response.headers["mnemolog-command"] == "c"
    body = json.loads(bytes(response.body))
    expected: Any = {"error": {"code": str(response.status_code), "message": "why"}}
    assert body == ({"detail": "why"} if speaks_datarobot(path) else expected)


def test_validation_errors_are_a_list_on_api_v2_and_a_sentence_on_v1() -> None:
    problem = invalid("must not be blank", "body", "agentID")
    assert json.loads(bytes(render_error(problem, "/api/v2/x/", {}).body)) == {
        "detail": [{"type": "value_error", "loc": ["body", "agentID"], "msg": "must not be blank"}]
    }
    message = "agentID: must not be blank"
    assert json.loads(bytes(render_error(problem, "/v1/x", {}).body))["error"]["message"] == message


def test_field_errors_use_wire_names_and_echo_no_input() -> None:
    strategy = {"type": "SECRET", "trigger": {"x" * 5_000: 1}}
    with pytest.raises(ValidationError) as caught:
        NewSession.model_validate({"participants": [], "lifecycle_strategies": [strategy]})
    found = field_errors(caught.value, ["body"], {"lifecycle_strategies": "lifecycleStrategies"})
    assert ["body", "lifecycleStrategies", 0, "type"] in [entry["loc"] for entry in found]
    assert "SECRET" not in str(found)
    assert len(str(found)) < 2_000


def test_validation_errors_are_truncated_to_twenty() -> None:
    problem = ServiceError(Reason.INVALID, fields=[{"type": "t", "loc": ["body", n], "msg": "m"} for n in range(500)])
    assert len(problem.fields) == 20
