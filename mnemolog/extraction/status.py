"""Remember whether the language model works, for the health check and the metrics."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class ModelStatus:
    """Holds the reason why the model's latest request failed, or "" if it succeeded. It never quotes a prompt."""

    fault: str = ""
    is_used: bool = False
    """Whether any request of this process has ended yet."""

    def record(self, fault: str = "") -> None:
        """Record the outcome of a request."""
        self.fault, self.is_used = fault, True
