"""The embedding runtime sends no telemetry: it stores no identifier that events could be sent with."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.unit
_EMBED = """
import sys
from mnemolog.providers import embedding_model as model
from mnemolog.settings.settings import Settings
model._load_prepared = lambda settings: settings
model.load_embedder(Settings())
assert "onnxruntime" not in sys.modules
import onnxruntime
onnxruntime.get_available_providers()
"""


def test_onnx_runtime_stores_no_machine_identifier(tmp_path: Path) -> None:
    """Telemetry is disabled before the runtime is imported, so its cache folder is never created."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("ORT_", "XDG_", "MNEMOLOG_"))}
    environment = kept | {
        "HOME": str(tmp_path),
        "HF_HUB_OFFLINE": "1",
        "CI": "",
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
    }
    subprocess.run([sys.executable, "-c", _EMBED], env=environment, check=True)
    assert not [
        path for path in tmp_path.rglob("*") if "microsoft" in path.name.lower() or "deviceid" in path.name.lower()
    ]
