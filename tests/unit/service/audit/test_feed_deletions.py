"""The console's feed reports soft deletions whatever its filter, and does not call deleted data erased."""

import json

import httpx
import pytest

from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit
CONSOLE = {"x-console": "1", "sec-fetch-site": "same-origin"}


@pytest.fixture
def api(tmp_path):
    with serve_folder(tmp_path) as url, httpx.Client(base_url=url, trust_env=False, timeout=60) as client:
        yield client


def create_space(api, description):
    return api.post("/api/v2/memory/new/", json={"description": description}).json()["memorySpaceId"]


@pytest.mark.parametrize(("prefix", "first"), [("/console/api", "space-deleted"), ("", "space-created")])
def test_a_deletion_passes_only_the_consoles_filter(api, prefix, first):
    space = create_space(api, "desk")
    cursor = api.get("/audit/changes").json()["latest"]
    api.delete(f"/api/v2/memory/{space}/").raise_for_status()
    create_space(api, "Quince")

    headers = {**CONSOLE, "accept": "text/event-stream", "last-event-id": cursor}
    with api.stream("GET", f"{prefix}/audit/changes", params={"find": "Quince"}, headers=headers) as feed:
        line = next(line for line in feed.iter_lines() if line.startswith("data: "))
    assert json.loads(line.removeprefix("data: "))["what"] == first


def test_a_session_in_a_deleted_space_is_hidden_and_not_yet_erased(api):
    space = create_space(api, "desk")
    session = api.post(f"/api/v2/memory/{space}/sessions/", json={"participants": ["ann"]}).json()["id"]
    api.delete(f"/api/v2/memory/{space}/").raise_for_status()
    (entry,) = api.get("/audit/changes", params={"stream": session}).json()["entries"]
    assert entry["meaning"] == {"action": "hidden", "item": "session"}
