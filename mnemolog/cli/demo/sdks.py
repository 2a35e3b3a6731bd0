"""The demo's last step: DataRobot's and SAP's own SDKs, unmodified, on the same server."""

from __future__ import annotations

import logging
import os
import warnings
from importlib import import_module
from typing import Any

from mnemolog.cli.demo.story import USER, print_detail
from mnemolog.cli.demo.tenant import DemoTenant

_MODULES = ("sap_cloud_sdk.agent_memory", "datarobot", "datarobot.models.memory")
_REQUIREMENTS = ("datarobot==3.20.0", "sap-cloud-sdk==0.62.0")
_MEMORIES = ("Trains cross bridges", "Clouds block sunlight", "Wolves hunt deer")
_QUERY = "Sky illumination"


def show_sdks(tenant: DemoTenant) -> None:
    """Write and read with both SDKs, or explain how to install them."""
    # OAuth libraries require this variable for plain HTTP.
    os.environ["OAUTHLIB_INSECURE_TRANSPORT"] = "1"
    # Hide the SDKs' own warnings, such as deprecations.
    warnings.simplefilter("ignore", FutureWarning)
    logging.getLogger("sap_cloud_sdk").setLevel(logging.ERROR)

    try:
        sap, datarobot, models = map(import_module, _MODULES)
    except ImportError:
        print_detail(f"Skipped. This step needs: pip install {' '.join(_REQUIREMENTS)}")
        return

    _show_datarobot(datarobot, models, tenant)
    _show_sap(sap, tenant)


def _show_datarobot(datarobot: Any, models: Any, tenant: DemoTenant) -> None:
    datarobot.Client(endpoint=f"{tenant.url}/api/v2", token=tenant.create_token("--user", USER))
    space = models.MemorySpace.create(description="Customer support", llm_model_name="gpt-4o")
    session = models.Session.create(memory_space_id=space.id, participants=[USER])

    event = session.post_event(body={"content": "Where is my order?"}, emitter={"type": "user", "id": USER})
    print_detail(f"DataRobot's SDK stores {event.body['content']!r} as event {event.sequence_id} of a session.")


def _show_sap(sap: Any, tenant: DemoTenant) -> None:
    credential = tenant.create_client()
    config = sap.AgentMemoryConfig(
        base_url=tenant.url,
        token_url=f"{tenant.url}/oauth/token",
        client_id=credential["id"],
        client_secret=credential["secret"],
    )
    client = sap.create_client(config=config, access_strategy=sap.AccessStrategy.PROVIDER)

    owner = {"agent_id": "geographer", "invoker_id": USER}
    for text in _MEMORIES:
        client.add_memory(**owner, content=text)

    count = client.count_memories(**owner)
    hits = client.search_memories(**owner, query=_QUERY, threshold=0.3)
    found = repr(hits[0].content) if hits else "nothing"
    print_detail(f"SAP's SDK stores {count} memories, searches for {_QUERY!r}, and finds {found}.")
