"""Remember whether the language model works, for the health check and the metrics."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class ModelStatus:
    """Why the endpoint failed on its latest request, or "" if it answered. The reason never quotes a prompt."""

    fault: str = ""
