"""Run the programs in `docs/connect/sdks.md`, changing only the address and credentials."""

import pytest

from tests.support.examples import fill_in, read_programs, run_program
from tests.support.sdk.wire import disconnect

pytestmark = pytest.mark.sdk
SAP, DATAROBOT, *STRATEGIES = read_programs("connect/sdks.md")
URL = "http://127.0.0.1:8080"


def test_the_documented_sap_program_finds_and_deletes_its_memory(server, tenant):
    login = server.client(tenant)
    names = run_program(fill_in(SAP, {URL: server.url, "the id": login.id, "the secret": login.secret}))
    assert [hit.content for hit in names["hits"]] == ["Ann prefers dark mode."]
    assert names["client"].list_memories("planner", "ann") == []
    names["client"].close()


@pytest.mark.filterwarnings("ignore:Using an empty collection for 'allowed_methods':FutureWarning")
def test_the_documented_datarobot_program_corrects_its_event(server, tenant, request):
    request.addfinalizer(disconnect)
    names = run_program(fill_in(DATAROBOT, {URL: server.url, "the token": server.token(tenant, None)}))
    assert [event.body for event in names["session"].events()] == [{"content": "Where is my parcel?"}]

    for program, action in zip(STRATEGIES, ["soft_delete", "extract_memories"], strict=True):
        (strategy,) = run_program(program, **names)["session"].lifecycle_strategies
        assert (strategy["type"], strategy["trigger"]["idle"]) == (action, 3600)
