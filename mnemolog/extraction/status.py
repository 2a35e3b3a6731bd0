"""Remember whether the language model works, for the health check and the metrics."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class ModelStatus:
    """Holds the reason why the model's latest request failed, or "" if it succeeded. It never quotes a prompt."""

    fault: str = ""
