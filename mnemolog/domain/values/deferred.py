"""The base class of our pydantic models, which builds a model's schema on first use.

Building all schemas at import time would take a quarter of a program's startup, and most programs use only a few.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from typing import Any, get_args

from pydantic import BaseModel, ConfigDict

_in_progress: set[type[DeferredModel]] = set()
"""The models whose nested models are being built. This prevents endless recursion if a model contains itself."""
_BUILDING = threading.RLock()
# Take the lock before forking. If another thread held it during the fork, it would stay locked in the child forever.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_BUILDING.acquire, after_in_parent=_BUILDING.release, after_in_child=_BUILDING.release)


class DeferredModel(BaseModel):
    """A frozen model whose schema is built on first use."""

    model_config = ConfigDict(frozen=True, defer_build=True)

    @classmethod
    def model_rebuild(cls, **options: Any) -> bool | None:
        """Build the schema under a lock.

        pydantic's build is not thread-safe, and each open data folder uses the models from a thread of its own.
        """
        with _BUILDING:
            if not cls.__pydantic_complete__:
                # Build the nested models first. Validation creates instances of them without building their classes,
                # and pydantic would then fail to serialize such an instance wherever its type is not declared.
                _in_progress.add(cls)
                try:
                    for field in cls.__pydantic_fields__.values():
                        for nested in set(_find_models(field.annotation)) - _in_progress:
                            nested.model_rebuild(raise_errors=False)
                finally:
                    _in_progress.remove(cls)
            return super().model_rebuild(**options)


def _find_models(annotation: object) -> Iterator[type[DeferredModel]]:
    if isinstance(annotation, type) and issubclass(annotation, DeferredModel):
        yield annotation
    for argument in get_args(annotation):
        yield from _find_models(argument)
